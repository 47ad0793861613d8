---
# Written by the Ansible role scrap.cluster.monitoring. docs/metrics.md describes the metrics.
groups:
  - name: scrap
    rules:
      - alert: ScrapWithoutLeader
        expr: absent(scrap_cluster_health)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, or Prometheus cannot read its metrics. Run `scrapctl status` on a node.

      - alert: ScrapCritical
        expr: max(scrap_cluster_health{state="critical"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A grain that should run does not, or is not healthy. Run `scrapctl status`.

      - alert: ScrapDegraded
        expr: max(scrap_cluster_health{state="degraded"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The cluster needs attention. Run `scrapctl status`.

      - alert: ScrapNodeDown
        expr: max by (node) (scrap_node_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} is not online.

      - alert: ScrapNodeOnBattery
        expr: max by (node) (scrap_node_on_battery) == 1
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} runs on its battery.

      - alert: ScrapFailoverBlocked
        expr: max by (grain, reason) (scrap_failovers_blocked) > 0
        labels: {severity: critical}
        annotations:
          summary: Grain or volume {{ $labels.grain }} is down and needs an operator ({{ $labels.reason }}).

      - alert: ScrapFailover
        expr: time() - max by (grain) (scrap_failover_last_timestamp_seconds) < 600
        labels: {severity: warning}
        annotations:
          summary: Grain or volume {{ $labels.grain }} has failed over. Run `scrapctl events --topic failover`.

      - alert: ScrapNoSynchronousCopy
        expr: max by (grain, state) (scrap_sync_state{state=~"suspended|silent"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Grain {{ $labels.grain }} has no synchronous copy and is {{ $labels.state }}.

      - alert: ScrapCopyTooOld
        expr: >-
          time() - max by (grain, node) (scrap_replica_last_snapshot_timestamp_seconds)
          > on (grain) group_left max by (grain) (scrap_policy_alert_after_seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The copy of {{ $labels.grain }} on {{ $labels.node }} is older than its policy allows.

      - alert: ScrapPoolUnhealthy
        expr: scrap_pool_health{state="online"} == 0 or scrap_pool_errors > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The storage of node {{ $labels.node }} has errors. Run `zpool status` there.

      - alert: ScrapDiskFailing
        expr: scrap_disk_health{state="failing"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Disk {{ $labels.serial }} of node {{ $labels.node }} is failing. Run `scrapctl status`.

      - alert: ScrapPoolAlmostFull
        expr: scrap_pool_free_bytes / scrap_pool_size_bytes < 0.15
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Less than 15 % of the storage of node {{ $labels.node }} is free.

      - alert: ScrapGrainDiskAlmostFull
        expr: scrap_grain_disk_used_bytes / scrap_grain_disk_quota_bytes > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Grain {{ $labels.grain }} uses more than 90 % of `resources.disk`.

      - alert: ScrapVolumeAlmostFull
        expr: max by (volume) (scrap_volume_used_bytes / scrap_volume_size_bytes) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Volume {{ $labels.volume }} uses more than 90 % of its `size`.

      - alert: ScrapDeviceMissing
        expr: max by (grain, device) (scrap_grain_device_present{optional="false"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Grain {{ $labels.grain }} lacks the device {{ $labels.device }}. Run `scrapctl node devices`.

      - alert: ScrapBackupTooOld
        expr: scrap_backup_overdue == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The last good backup of {{ $labels.grain }} on target {{ $labels.target }} is too old.

      - alert: ScrapBackupFailing
        expr: scrap_backup_failing == 1 or scrap_backup_target_failing == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Backups to target {{ $labels.target }} fail. Run `scrapctl status`.

      - alert: ScrapBackupTargetDamaged
        expr: scrap_backup_target_damaged == 1
        labels: {severity: warning}
        annotations:
          summary: Backup target {{ $labels.target }} has damaged data. Run `scrapctl status`.

      - alert: ScrapRestoreTestFailing
        expr: scrap_restore_test_failing == 1
        labels: {severity: warning}
        annotations:
          summary: The restore test of grain {{ $labels.grain }} from target {{ $labels.target }} has failed.

      - alert: ScrapBackupDiskDone
        expr: scrap_backup_disk_done == 1
        labels: {severity: info}
        annotations:
          summary: Disk {{ $labels.disk }} of target {{ $labels.target }} can be unplugged.

      - alert: ScrapRouteDown
        expr: max by (host, grain) (scrap_route_up) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Grain {{ $labels.grain }} does not answer as {{ $labels.host }}. Run `scrapctl routes`.

      - alert: ScrapCertificateMissing
        expr: max by (host, grain) (scrap_route_certificate_expiry_timestamp_seconds) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The proxy has no certificate for {{ $labels.host }}. Run `scrapctl logs proxy`.

      - alert: ScrapCertificateExpiring
        expr: >-
          (max by (host, grain) (scrap_route_certificate_expiry_timestamp_seconds) > 0) - time() < 10 * 86400
          unless on (host, grain)
          scrap_route_certificate_expiry_timestamp_seconds - time() > scrap_route_certificate_warning_seconds
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The certificate for {{ $labels.host }} ends within ten days, or has ended. Run `scrapctl routes`.

      - alert: ScrapTargetDown
        expr: up{job=~"scrap|node"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot read the job {{ $labels.job }} from {{ $labels.instance }}.

      - alert: ScrapRootFileSystemAlmostFull
        expr: node_filesystem_avail_bytes{job="node", mountpoint="/"} / node_filesystem_size_bytes < 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Less than 10 % of the root file system of {{ $labels.instance }} is free.
