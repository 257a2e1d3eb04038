# Prometheus alerting rules. Add this file to rule_files. The metrics are described in docs/reference/metrics.md.
# DunlinDown and DunlinFilesShort require the job label "dunlin", or "NAMESPACE/dunlin" as a PodMonitor sets by default.
groups:
  - name: dunlin
    rules:
      - alert: DunlinDown
        expr: up{job=~"(.+/)?dunlin"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding."
      # The surviving nodes report this, so it fires even if service discovery has dropped the dead node's target.
      - alert: DunlinMemberDead
        expr: max by (job, namespace) (dunlin_members{state="dead"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Dead cluster members: {{ $value }}; run dunlin members, then restart them or run dunlin forget."
      - alert: DunlinTakesNoClients
        expr: dunlin_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not accepting clients; see its /readyz for the reason."
      - alert: DunlinStorageFails
        expr: dunlin_storage_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write to storage; check for a full disk."
      - alert: DunlinStorageDamaged
        expr: dunlin_storage_damaged == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found a corrupt database at startup; its log shows how much was recovered."
      - alert: DunlinLinkMissing
        expr: dunlin_links{state="missing"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no link to {{ $value }} peers; run dunlin status for the reason."
      - alert: DunlinMessagesLostBetweenNodes
        expr: increase(dunlin_link_dropped_total{reason="lost"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} dropped messages destined for another node."
      - alert: DunlinWithoutBackup
        expr: dunlin_replica_backups == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no in-sync replica of its sessions."
      - alert: DunlinQueuesFull
        expr: rate(dunlin_publishes_dropped_total{reason="queue"}[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping messages because client queues are full; see its log."
      - alert: DunlinBridgeDown
        expr: dunlin_bridge_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Bridge {{ $labels.bridge }} on {{ $labels.instance }} is down; run dunlin bridges for the reason."
      - alert: DunlinBridgeLosingMessages
        expr: increase(dunlin_bridge_messages_total{result=~"rejected|dropped"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Bridge {{ $labels.bridge }} on {{ $labels.instance }} {{ $labels.result }} messages; see its log."
      # Every node reports all stations.
      - alert: DunlinStationUnwell
        expr: max by (job, station, state) (dunlin_station_state{state=~"silent|critical"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Station {{ $labels.station }} is {{ $labels.state }}; run dunlin stations for details."
      - alert: DunlinMemoryShort
        expr: increase(dunlin_memory_alarms_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} exceeded its memory high-water mark."
      - alert: DunlinFilesShort
        expr: process_open_fds{job=~"(.+/)?dunlin"} > 0.9 * process_max_fds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is using more than 90% of its open file limit."
      - alert: DunlinCertificateExpires
        expr: dunlin_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} expires within two weeks."
      # The nodes' own alerts, except those that the rules above fully cover. The severity label comes from the metric.
      - alert: DunlinAlert
        expr: >-
          dunlin_alerts{kind!~"member_(dead|rejected)|not_accepting|connection_limit|stations_unwell",
          kind!~"storage_(failing|damaged)|(link|bridge)_(down|dropped)"} > 0
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}; run dunlin check --strict for details and advice."
