# Rules on swarmd_lasting_problems follow `swarmd status`, with its thresholds and grace times. Their range
# bridges a change of leader. The others need no leader, or have labels that the list lacks.
groups:
  - name: swarmd
    rules:
      # Each problem that no other rule covers, also those of later versions.
      - alert: SwarmdProblem
        expr: >-
          max by (kind, severity, stack, service, hostname) (
          max_over_time(swarmd_lasting_problems{kind!~"node|disk|replicas|crash-loop|backup|daemon|network|proxy"}[2m])
          or max_over_time(swarmd_lasting_problems{kind=~"network|proxy", severity="critical"}[2m]))
        annotations:
          summary: "A {{ $labels.kind }} problem of {{ or $labels.service $labels.stack $labels.hostname \"the swarm\" }}"
          description: "`swarmd status` has its cause, and the command to run next."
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
        expr: max(swarmd_raft_unreachable_managers) > 0 and on () max_over_time(swarmd_lasting_problems{kind="node"}[2m])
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
        expr: max by (hostname, node_id) (max_over_time(swarmd_lasting_problems{kind="node"}[2m]))
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.hostname }} is not ready"
          description: "Run `swarmd status` on a manager."
      - alert: SwarmdServiceDown
        expr: max by (service) (max_over_time(swarmd_lasting_problems{kind=~"replicas|crash-loop", severity="critical"}[2m]))
        labels: {severity: critical}
        annotations:
          summary: "Service {{ $labels.service }} has no ready task, or keeps crashing"
          description: "Run `swarmd service explain {{ $labels.service }}`."
      - alert: SwarmdServiceDegraded
        expr: max by (service) (max_over_time(swarmd_lasting_problems{kind="replicas", severity="warning"}[2m]))
        labels: {severity: warning}
        annotations:
          summary: "Service {{ $labels.service }} lacks some of its tasks"
          description: "Run `swarmd service explain {{ $labels.service }}`."
      - alert: SwarmdDiskFull
        expr: max by (instance) (label_replace(max by (hostname) (max_over_time(swarmd_lasting_problems{kind="disk"}[2m])), "instance", "$1", "hostname", "(.*)"))
        labels: {severity: warning}
        annotations:
          summary: "The engine's disk on {{ $labels.instance }} is nearly full"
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
        expr: max by (instance) (label_replace(max by (hostname) (max_over_time(swarmd_lasting_problems{kind=~"network|proxy", severity="warning"}[2m])), "instance", "$1", "hostname", "(.*)"))
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.instance \"The swarm\" }} has a network problem"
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
