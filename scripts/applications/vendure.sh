# shellcheck shell=bash
# Vendure (TypeScript, TypeORM): a shop indexes its catalogue, and four customers search, order and pay.
from_npm @vendure/core@3.9.1 pg@8.23.1
export VENDURE_DISABLE_TELEMETRY=true
cat >shop.cjs <<'END'
const v = require('@vendure/core'), {populate} = require('@vendure/core/cli'), {ADDRESS, HTTP_PORT} = process.env;
const config = {
  apiOptions: {hostname: '127.0.0.1', port: +HTTP_PORT},
  authOptions: {tokenMethod: 'bearer', superadminCredentials: {identifier: 'admin', password: 'a long secret'}},
  dbConnectionOptions: {type: 'postgres', url: `postgres://${ADDRESS}`, synchronize: true},
  paymentOptions: {paymentMethodHandlers: [v.dummyPaymentHandler]},
  plugins: [v.DefaultJobQueuePlugin.init({concurrency: 4}), v.DefaultSearchPlugin.init({indexStockStatus: true})],
};
const data = {
  defaultLanguage: 'en', defaultZone: 'Europe', countries: [{name: 'Austria', code: 'AT', zone: 'Europe'}],
  taxRates: [{name: 'Standard', percentage: 20}], shippingMethods: [{name: 'Post', price: 500}],
  paymentMethods: [{name: 'Card', handler: {code: 'dummy-payment-handler', arguments: [{name: 'automaticSettle', value: 'true'}]}}],
  collections: [{name: 'Wooden', filters: [{code: 'facet-value-filter', args: {facetValueNames: ['wood'], containsAny: false}}]}],
};
populate(() => v.bootstrap(config), data, 'products.csv').then(async app => {
  const changes = await app.get(v.TransactionalConnection).rawConnection.driver.createSchemaBuilder().log();
  require('assert').deepEqual(changes.upQueries, [], 'the catalogs describe the schema that was created');
  await app.get(v.JobQueueService).start();
  await app.get(v.SearchService).reindex(await app.get(v.RequestContextService).create({apiType: 'admin'}));
  require('fs').writeFileSync('ready', '');
});
END
{
  echo name,slug,description,assets,facets,optionGroups,optionValues,sku,price,taxCategory,stockOnHand,trackInventory,variantAssets,variantFacets
  for n in {1..6}; do echo "Oar $n,oar-$n,Rows boats,,material:wood,,,O$n,10,Standard,100,true,,"; done
} >products.csv
serve node shop.cjs
eventually test -f ready
eventually expect '6|0' "SELECT count(*), (SELECT count(*) FROM job_record WHERE state <> 'COMPLETED') FROM search_index_item WHERE \"collectionSlugs\" = 'wooden'"

# ask QUERY [CHECK]: in the session of $token.
ask() {
  http POST shop-api -D "headers$customer" -H "Authorization: Bearer $token" --json "$(jq -n --arg query "$1" '{$query}')" | tee -a "answers$customer" |
    jq -e "(.errors | not) and (.data[] | ${2:-.__typename == \"Order\"})" || { tail -n 2 "answers$customer" && return 1; }
}
buy() {
  local customer=$1 token='' n
  ask '{search(input: {term: "oar", groupByProduct: true, collectionSlug: "wooden", inStock: true, sort: {price: ASC}}) {totalItems items {sku} facetValues {count}}}' '.totalItems == 6'
  for n in 1 2 3; do
    ask "mutation {addItemToOrder(productVariantId: $n, quantity: 2) {__typename}}"
    token=${token:-$(sed -n 's/^vendure-auth-token: \(\w*\).*/\1/p' "headers$1")}
    ask "mutation {setCustomerForOrder(input: {emailAddress: \"c$1@example.invalid\", firstName: \"A\", lastName: \"B\"}) {__typename}}"
    ask 'mutation {setOrderShippingAddress(input: {streetLine1: "Quay 1", countryCode: "AT"}) {__typename}}'
    ask 'mutation {setOrderShippingMethod(shippingMethodId: [1]) {__typename}}'
    ask 'mutation {transitionOrderToState(state: "ArrangingPayment") {__typename}}'
    ask 'mutation {addPaymentToOrder(input: {method: "card", metadata: {}}) {__typename}}'
  done
}
together buy
expect '12|28800' "SELECT count(*), sum(\"subTotalWithTax\") FROM \"order\" WHERE state = 'PaymentSettled'"
expect 24 "SELECT sum(quantity) FROM stock_movement WHERE type = 'ALLOCATION'"
