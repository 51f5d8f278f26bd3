groups:
  - name: swarmd
    rules:
      - alert: SwarmdUnreachable
        expr: up{job="swarmd"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "swarmd on {{ $labels.instance }} does not answer"
          description: "Run `systemctl status swarmd` there. If the node has left for good, remove it with `swarmd node rm`."
      - alert: SwarmdNoLeader
        expr: swarmd_raft_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Manager {{ $labels.instance }} has no leader"
          description: "Bring more than half of the managers online. If they are lost, run `swarmd recover`."
      - alert: SwarmdManagerLost
        expr: max(swarmd_raft_unreachable_managers) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader cannot reach {{ $value }} of the managers"
          description: "`swarmd node ls` names them. Repair or demote them before another manager fails."
      - alert: SwarmdFrequentElections
        expr: max(changes(swarmd_raft_term[15m])) > 4
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The managers elect a leader too often"
          description: "Run `swarmd doctor`, and check the managers' disks and CPU load."
      - alert: SwarmdNodeDown
        expr: max by (hostname, node_id) (swarmd_node_ready) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.hostname }} is not ready"
          description: "Run `swarmd doctor` on a manager."
      - alert: SwarmdServiceDown
        expr: max by (service) (swarmd_service_running_tasks) == 0 and max by (service) (swarmd_service_desired_tasks) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No task of {{ $labels.service }} runs"
          description: "Run `swarmd service explain {{ $labels.service }}`."
      - alert: SwarmdServiceDegraded
        expr: max by (service) (swarmd_service_desired_tasks - swarmd_service_running_tasks) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Service {{ $labels.service }} lacks {{ $value }} of its tasks"
          description: "Run `swarmd service explain {{ $labels.service }}`."
      - alert: SwarmdDiskFull
        expr: swarmd_host_disk_used_bytes / swarmd_host_disk_size_bytes > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The engine's disk on {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          description: "`docker system df` there shows what takes the space."
      - alert: SwarmdBackupOverdue
        expr: max by (slot) (max_over_time(swarmd_backup_overdue_seconds[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The backup of {{ or $labels.slot \"the swarm's state\" }} was due {{ $value | humanizeDuration }} ago"
          description: "`swarmd volume ps` says what it waits for, or why it failed."
      # The range bridges a change of leader.
      - alert: SwarmdBackupFailed
        expr: max by (slot, action) (max_over_time(swarmd_backup_failed[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.action }}{{ if eq $labels.action \"trial\" }} restore{{ end }} of {{ or $labels.slot \"the swarm's state\" }} failed"
          description: "`swarmd volume ps` says why, and `swarmd history` has earlier attempts."
      - alert: SwarmdNetworkWarning
        expr: swarmd_network_warnings > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} has a network problem"
          description: "Run `swarmd doctor`."
      - alert: SwarmdLoopCrashes
        expr: swarmd_crashing_loops > 0
        labels: {severity: critical}
        annotations:
          summary: "A part of swarmd keeps crashing on {{ $labels.instance }}"
          description: "`swarmd doctor` names it, and the node's log has the error."
      - alert: SwarmdCertificateExpires
        expr: swarmd_certificate_expiry_timestamp_seconds - time() < 7 * 86400 and changes(swarmd_certificate_expiry_timestamp_seconds[7d]) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within a week"
          description: "`journalctl -u swarmd` there says why it was not renewed."
      - alert: SwarmdRouteCertificateExpires
        # One that lives only for days is always near its end, so its age counts too.
        expr: >-
          max by (host) (swarmd_route_certificate_expiry_timestamp_seconds) < time() + 7 * 86400
          and max by (host) (swarmd_route_certificate_expiry_timestamp_seconds)
          == max by (host) (swarmd_route_certificate_expiry_timestamp_seconds offset 5d)
          or max by (host) (swarmd_route_certificate_expiry_timestamp_seconds) < time() + 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.host }} expires soon"
          description: "`swarmd route ls` says why it was not renewed. Replace one of your own."
