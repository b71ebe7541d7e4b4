# Alert rules for Prometheus: see ../monitoring.md. Give each cluster its own job, whose name begins with "openebs".
# All hosts report on the whole cluster, so "by (job, ...)" makes one alert of their reports.
groups:
  - name: openebs
    rules:
      - alert: OpenEBSVolumeNearlyFull
        expr: openebs_volume_free_bytes / (openebs_volume_used_bytes + openebs_volume_free_bytes) < 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Volume {{ $labels.volume }} has less than 10 % free space'
          description: Delete files, or run "docker openebs volume resize".

      - alert: OpenEBSVolumeFull
        expr: max by (job, volume) (openebs_volume_full) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Volume {{ $labels.volume }} is full'
          description: Writes fail. Run "docker openebs status" to see whether the volume or its pool needs space.

      - alert: OpenEBSVolumeUnavailable
        expr: min by (job, volume) (openebs_volume_available) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'Volume {{ $labels.volume }} is unavailable'
          description: Containers cannot mount it. Run "docker openebs status".

      - alert: OpenEBSVolumeUnhealthy
        expr: max by (job, volume) (openebs_volume_unhealthy) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Volume {{ $labels.volume }} has a problem'
          description: Run "docker openebs status".

      - alert: OpenEBSVolumeStalled
        expr: openebs_volume_stalled_seconds > 10
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Reads and writes of volume {{ $labels.volume }} get no answer'
          description: Check the host that stores the data, and the network.

      - alert: OpenEBSPoolNearlyFull
        expr: openebs_pool_free_bytes / openebs_pool_size_bytes < 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Pool {{ $labels.pool }} on {{ $labels.instance }} has less than 10 % free space'
          description: Delete snapshots, move volumes, or add space.

      - alert: OpenEBSBackupOverdue
        expr: max by (job, volume) (openebs_volume_backup_overdue) == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'The backup of volume {{ $labels.volume }} or its verification is overdue'
          description: Run "docker openebs status".

      - alert: OpenEBSBackupFailed
        expr: max by (job, volume) (openebs_volume_backup_failed) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The last backup of volume {{ $labels.volume }} or its verification has failed'
          description: Run "docker openebs status".

      - alert: OpenEBSHostUnavailable
        expr: min by (job, host) (openebs_host_available) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'Host {{ $labels.host }} is unavailable'
          description: Start the host, Docker and the plugin.

      - alert: OpenEBSNoQuorum
        expr: openebs_etcd_available == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} reaches no quorum of etcd'
          description: This host cannot create, remove or attach volumes. Run "docker openebs status" there.

      - alert: OpenEBSEtcdMemberDown
        expr: max by (job) (openebs_etcd_voters - openebs_etcd_healthy_voters) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'A voting member of etcd is down'
          description: Another failure can end the quorum. Run "docker openebs status".

      - alert: OpenEBSCephPoolUnhealthy
        expr: openebs_ceph_pool_healthy == 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} cannot use Ceph pool {{ $labels.pool }}'
          description: Reads and writes may wait. Run "docker openebs status".

      - alert: OpenEBSCephPoolNearlyFull
        expr: min by (job, pool) (openebs_ceph_pool_free_bytes / openebs_ceph_pool_size_bytes) < 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Ceph pool {{ $labels.pool }} has less than 15 % free space'
          description: Make it larger, or delete snapshots. Run "docker openebs status".

      - alert: OpenEBSReplicatedPoolLacksCopy
        expr: max by (job, pool) (openebs_replicated_pool_copies) < 3
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Pool {{ $labels.pool }} has fewer than three copies'
          description: Reboot no host. Run "docker openebs status".

      - alert: OpenEBSProjectDown
        expr: max by (job, project) (openebs_project_down) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: 'Project {{ $labels.project }} does not work'
          description: Run "docker openebs status".

      - alert: OpenEBSProjectCannotFailOver
        expr: max by (job) (openebs_projects_failover_unready) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'A project is not ready for a failover'
          description: Run "docker openebs project ls".

      - alert: OpenEBSTaskFailing
        expr: openebs_healthy == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'A background task of the plugin fails on {{ $labels.instance }}'
          description: Run "docker openebs status" there.

      - alert: OpenEBSMetricsMissing
        expr: up{job=~"openebs.*"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'Prometheus cannot read the metrics of {{ $labels.instance }}'
          description: Check the host, the plugin and its setting METRICS_LISTEN.
