# Prometheus alert rules for nodes that are scraped as job "pontoon".
groups:
  - name: pontoon
    rules:
      - alert: PontoonRangesUnavailable
        expr: max by (job) (pontoon_ranges_unavailable) > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} ranges have no majority. `pontoon node status` names the nodes and tables."
      - alert: PontoonDiskFull
        expr: pontoon_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a full disk. `pontoon node status` says whether writes continue, and what to do."
      - alert: PontoonNodeInTrouble
        expr: max by (job) (pontoon_nodes_in_trouble) > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes report a trouble, such as a disk that hangs. `pontoon node status` says which and why."
      - alert: PontoonNodeDown
        expr: up{job="pontoon"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is down, or is waiting for other nodes. Its /health says which."
      - alert: PontoonNodeSilent
        expr: max by (job) (pontoon_nodes_silent) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} nodes are not responding to their peers. `pontoon node status` names them."
      - alert: PontoonRangesUnderreplicated
        expr: max by (job) (pontoon_ranges_underreplicated) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} ranges lack a replica. Start the unresponsive node, or add one."
      - alert: PontoonDiskFillsUp
        expr: predict_linear(pontoon_disk_free_bytes[1h], 6 * 3600) < pontoon_disk_floor_bytes
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will refuse writes within six hours. Enlarge its disk."
      - alert: PontoonReplicasBehind
        expr: pontoon_replicas_behind > 0 and pontoon_nodes_silent == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} replicas lag behind {{ $labels.instance }}. `pontoon node status` shows by how much."
      - alert: PontoonStatementsSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(pontoon_statement_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The 99th percentile of statement latency is over a second. pg_stat_activity shows the running statements."
      - alert: PontoonCommitsSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(pontoon_commit_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The 99th percentile of commit latency on {{ $labels.instance }} is over a second. Check the disks and the network."
      - alert: PontoonBackupsFailing
        expr: max by (job) (pontoon_backup_schedules_failing) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Scheduled backups fail or are behind. /health?scope=backup names the cause."
      - alert: PontoonBackupOld
        expr: min by (job) (pontoon_backup_age_seconds) > 26 * 3600
        labels: { severity: critical }
        annotations:
          summary: "The last good backup is {{ $value | humanizeDuration }} old."
