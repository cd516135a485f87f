{{ config(materialized='incremental', unique_key='id', incremental_strategy='delete+insert') }}
SELECT * FROM {{ ref('paid') }}
