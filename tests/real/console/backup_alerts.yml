# For `promtool test rules`. Each value is one minute.
rule_files: [../../../packaging/monitoring/alerts.yml]
tests:
  - name: an overdue backup alerts once across a change of leader, until it succeeds
    interval: 1m
    input_series:
      - {series: 'swarmd_backup_overdue_seconds{instance="a", slot="db.1"}', values: 0x9 10800x9 stale}
      - {series: 'swarmd_backup_overdue_seconds{instance="b", slot="db.1"}', values: _x22 10800x7 0x20}
      - {series: 'swarmd_backup_overdue_seconds{instance="a", slot="db.2"}', values: 0x60}
      - {series: 'swarmd_backup_overdue_seconds{instance="a"}', values: 0x49 9000x10}
    alert_rule_test:
      - {alertname: SwarmdBackupOverdue, eval_time: 9m}
      - alertname: SwarmdBackupOverdue
        eval_time: 10m
        exp_alerts: &late
          - exp_labels: {severity: critical, slot: db.1}
            exp_annotations:
              summary: The backup of db.1 was due 3h 0m 0s ago
              description: &waits "`swarmd volume ps` says what it waits for, or why it failed."
      - {alertname: SwarmdBackupOverdue, eval_time: 21m, exp_alerts: *late}
      - {alertname: SwarmdBackupOverdue, eval_time: 23m, exp_alerts: *late}
      - {alertname: SwarmdBackupOverdue, eval_time: 36m}
      - alertname: SwarmdBackupOverdue
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: The backup of the swarm's state was due 2h 30m 0s ago, description: *waits}
  - name: a failure alerts through the next attempt, until one succeeds
    interval: 1m
    input_series:
      - {series: 'swarmd_backup_failed{slot="db.1", action="backup"}', values: 0x4 1x30 0x9 1x3 0x40}
      - {series: 'swarmd_backup_failed{slot="db.1", action="trial"}', values: 0x69 1x10}
      - {series: 'swarmd_backup_failed{action="prune"}', values: 0x69 1x10}
    alert_rule_test:
      - {alertname: SwarmdBackupFailed, eval_time: 4m}
      - alertname: SwarmdBackupFailed
        eval_time: 5m
        exp_alerts: &failed
          - exp_labels: {severity: warning, slot: db.1, action: backup}
            exp_annotations:
              summary: A backup of db.1 failed
              description: &why "`swarmd volume ps` says why, and `swarmd history` has earlier attempts."
      - {alertname: SwarmdBackupFailed, eval_time: 45m, exp_alerts: *failed}
      - {alertname: SwarmdBackupFailed, eval_time: 66m}
      - alertname: SwarmdBackupFailed
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, slot: db.1, action: trial}
            exp_annotations: {summary: A trial restore of db.1 failed, description: *why}
          - exp_labels: {severity: warning, action: prune}
            exp_annotations: {summary: A prune of the swarm's state failed, description: *why}
