{{ config(materialized='materialized_view') }}
SELECT max(total) FROM {{ ref('orders') }}
