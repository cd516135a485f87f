{{ config(materialized='table', indexes=[{'columns': ['customer'], 'unique': true}]) }}
SELECT customer, sum(total) AS total FROM {{ ref('paid') }} GROUP BY 1
