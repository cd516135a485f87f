SELECT * FROM {{ ref('orders') }} WHERE total > 0
