snapshots:
  - name: changes
    relation: ref('orders')
    config: { unique_key: id, strategy: check, check_cols: all }
