models:
  - name: totals
    description: what each customer has paid
    columns:
      - name: customer
        data_tests: [unique, not_null]
