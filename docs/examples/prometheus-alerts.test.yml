# Run: promtool test rules prometheus-alerts.test.yml
# Each problem begins in minute 20. Its alert must be silent until its delay has passed, and then fire once.
rule_files: [prometheus-alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: openebs_volume_free_bytes{job="openebs", instance="web1", volume="db"}
        values: 10+0x19 9+0x20
      - series: openebs_volume_used_bytes{job="openebs", instance="web1", volume="db"}
        values: 90+0x19 91+0x20
    alert_rule_test:
      - { alertname: OpenEBSVolumeNearlyFull, eval_time: 29m, exp_alerts: [] }
      - alertname: OpenEBSVolumeNearlyFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs, instance: web1, volume: db }
            exp_annotations:
              summary: Volume db has less than 10 % free space
              description: Delete files, or run "docker openebs volume resize".

  - interval: 1m
    input_series:
      - series: openebs_volume_full{job="openebs", instance="web1", volume="db"}
        values: 0+0x19 1+0x20
      - series: openebs_volume_full{job="openebs", instance="web2", volume="db"}
        values: 0+0x19 1+0x20
    alert_rule_test:
      - { alertname: OpenEBSVolumeFull, eval_time: 20m, exp_alerts: [] }
      - alertname: OpenEBSVolumeFull
        eval_time: 21m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, volume: db }
            exp_annotations:
              summary: Volume db is full
              description: Writes fail. Run "docker openebs status" to see whether the volume or its pool needs space.

  - interval: 1m
    input_series:
      - series: openebs_volume_available{job="openebs", instance="web1", volume="db"}
        values: 1+0x19 0+0x20
      - series: openebs_volume_available{job="openebs", instance="web2", volume="db"}
        values: 1+0x19 0+0x20
    alert_rule_test:
      - { alertname: OpenEBSVolumeUnavailable, eval_time: 21m, exp_alerts: [] }
      - alertname: OpenEBSVolumeUnavailable
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, volume: db }
            exp_annotations:
              summary: Volume db is unavailable
              description: Containers cannot mount it. Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_volume_unhealthy{job="openebs", instance="web1", volume="db"}
        values: 0+0x19 1+0x20
      - series: openebs_volume_unhealthy{job="openebs", instance="web2", volume="db"}
        values: 0+0x19 1+0x20
    alert_rule_test:
      - { alertname: OpenEBSVolumeUnhealthy, eval_time: 24m, exp_alerts: [] }
      - alertname: OpenEBSVolumeUnhealthy
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs, volume: db }
            exp_annotations:
              summary: Volume db has a problem
              description: Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_volume_stalled_seconds{job="openebs", instance="web1", volume="db"}
        values: 10+0x19 11+0x20
    alert_rule_test:
      - { alertname: OpenEBSVolumeStalled, eval_time: 20m, exp_alerts: [] }
      - alertname: OpenEBSVolumeStalled
        eval_time: 21m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, instance: web1, volume: db }
            exp_annotations:
              summary: Reads and writes of volume db get no answer
              description: Check the host that stores the data, and the network.

  - interval: 1m
    input_series:
      - series: openebs_pool_free_bytes{job="openebs", instance="web1", pool="fast"}
        values: 10+0x19 9+0x20
      - series: openebs_pool_size_bytes{job="openebs", instance="web1", pool="fast"}
        values: 100+0x19 100+0x20
    alert_rule_test:
      - { alertname: OpenEBSPoolNearlyFull, eval_time: 29m, exp_alerts: [] }
      - alertname: OpenEBSPoolNearlyFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs, instance: web1, pool: fast }
            exp_annotations:
              summary: Pool fast on web1 has less than 10 % free space
              description: Delete snapshots, move volumes, or add space.

  - interval: 1m
    input_series:
      - series: openebs_volume_backup_overdue{job="openebs", instance="web1", volume="db"}
        values: 0+0x19 1+0x20
      - series: openebs_volume_backup_overdue{job="openebs", instance="web2", volume="db"}
        values: 0+0x19 1+0x20
    alert_rule_test:
      - { alertname: OpenEBSBackupOverdue, eval_time: 24m, exp_alerts: [] }
      - alertname: OpenEBSBackupOverdue
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, volume: db }
            exp_annotations:
              summary: The backup of volume db or its verification is overdue
              description: Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_volume_backup_failed{job="openebs", instance="web1", volume="db"}
        values: 0+0x19 1+0x20
      - series: openebs_volume_backup_failed{job="openebs", instance="web2", volume="db"}
        values: 0+0x19 1+0x20
    alert_rule_test:
      - { alertname: OpenEBSBackupFailed, eval_time: 24m, exp_alerts: [] }
      - alertname: OpenEBSBackupFailed
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs, volume: db }
            exp_annotations:
              summary: The last backup of volume db or its verification has failed
              description: Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_host_available{job="openebs", instance="web1", host="web3"}
        values: 1+0x19 0+0x20
      - series: openebs_host_available{job="openebs", instance="web2", host="web3"}
        values: 1+0x19 0+0x20
    alert_rule_test:
      - { alertname: OpenEBSHostUnavailable, eval_time: 24m, exp_alerts: [] }
      - alertname: OpenEBSHostUnavailable
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, host: web3 }
            exp_annotations:
              summary: Host web3 is unavailable
              description: Start the host, Docker and the plugin.

  - interval: 1m
    input_series:
      - series: openebs_etcd_available{job="openebs", instance="web1"}
        values: 1+0x19 0+0x20
    alert_rule_test:
      - { alertname: OpenEBSNoQuorum, eval_time: 21m, exp_alerts: [] }
      - alertname: OpenEBSNoQuorum
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, instance: web1 }
            exp_annotations:
              summary: web1 reaches no quorum of etcd
              description: This host cannot create, remove or attach volumes. Run "docker openebs status" there.

  - interval: 1m
    input_series:
      - series: openebs_etcd_voters{job="openebs", instance="web1"}
        values: 3+0x19 3+0x20
      - series: openebs_etcd_healthy_voters{job="openebs", instance="web1"}
        values: 3+0x19 2+0x20
      - series: openebs_etcd_voters{job="openebs", instance="web2"}
        values: 3+0x19 3+0x20
      - series: openebs_etcd_healthy_voters{job="openebs", instance="web2"}
        values: 3+0x19 2+0x20
    alert_rule_test:
      - { alertname: OpenEBSEtcdMemberDown, eval_time: 24m, exp_alerts: [] }
      - alertname: OpenEBSEtcdMemberDown
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs }
            exp_annotations:
              summary: A voting member of etcd is down
              description: Another failure can end the quorum. Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_ceph_pool_healthy{job="openebs", instance="web1", pool="fast"}
        values: 1+0x19 0+0x20
    alert_rule_test:
      - { alertname: OpenEBSCephPoolUnhealthy, eval_time: 22m, exp_alerts: [] }
      - alertname: OpenEBSCephPoolUnhealthy
        eval_time: 23m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, instance: web1, pool: fast }
            exp_annotations:
              summary: web1 cannot use Ceph pool fast
              description: Reads and writes may wait. Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_ceph_pool_free_bytes{job="openebs", instance="web1", pool="fast"}
        values: 15+0x19 14+0x20
      - series: openebs_ceph_pool_size_bytes{job="openebs", instance="web1", pool="fast"}
        values: 100+0x19 100+0x20
      - series: openebs_ceph_pool_free_bytes{job="openebs", instance="web2", pool="fast"}
        values: 15+0x19 14+0x20
      - series: openebs_ceph_pool_size_bytes{job="openebs", instance="web2", pool="fast"}
        values: 100+0x19 100+0x20
    alert_rule_test:
      - { alertname: OpenEBSCephPoolNearlyFull, eval_time: 29m, exp_alerts: [] }
      - alertname: OpenEBSCephPoolNearlyFull
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs, pool: fast }
            exp_annotations:
              summary: Ceph pool fast has less than 15 % free space
              description: Make it larger, or delete snapshots. Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_replicated_pool_copies{job="openebs", instance="web1", pool="safe"}
        values: 3+0x19 2+0x20
    alert_rule_test:
      - { alertname: OpenEBSReplicatedPoolLacksCopy, eval_time: 34m, exp_alerts: [] }
      - alertname: OpenEBSReplicatedPoolLacksCopy
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs, pool: safe }
            exp_annotations:
              summary: Pool safe has fewer than three copies
              description: Reboot no host. Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_project_down{job="openebs", instance="web1", project="shop"}
        values: 0+0x4 1+0x9
    alert_rule_test:
      - { alertname: OpenEBSProjectDown, eval_time: 6m, exp_alerts: [] }
      - alertname: OpenEBSProjectDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, project: shop }
            exp_annotations:
              summary: Project shop does not work
              description: Run "docker openebs status".

  - interval: 1m
    input_series:
      - series: openebs_projects_failover_unready{job="openebs", instance="web1"}
        values: 0+0x19 1+0x20
      - series: openebs_projects_failover_unready{job="openebs", instance="web2"}
        values: 0+0x19 1+0x20
    alert_rule_test:
      - { alertname: OpenEBSProjectCannotFailOver, eval_time: 34m, exp_alerts: [] }
      - alertname: OpenEBSProjectCannotFailOver
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs }
            exp_annotations:
              summary: A project is not ready for a failover
              description: Run "docker openebs project ls".

  - interval: 1m
    input_series:
      - series: openebs_healthy{job="openebs", instance="web1"}
        values: 1+0x19 0+0x20
    alert_rule_test:
      - { alertname: OpenEBSTaskFailing, eval_time: 29m, exp_alerts: [] }
      - alertname: OpenEBSTaskFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, job: openebs, instance: web1 }
            exp_annotations:
              summary: A background task of the plugin fails on web1
              description: Run "docker openebs status" there.

  - interval: 1m
    input_series:
      - series: up{job="openebs", instance="web1"}
        values: 1+0x19 0+0x20
    alert_rule_test:
      - { alertname: OpenEBSMetricsMissing, eval_time: 24m, exp_alerts: [] }
      - alertname: OpenEBSMetricsMissing
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: critical, job: openebs, instance: web1 }
            exp_annotations:
              summary: Prometheus cannot read the metrics of web1
              description: Check the host, the plugin and its setting METRICS_LISTEN.
