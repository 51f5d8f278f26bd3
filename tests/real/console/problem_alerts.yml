# For `promtool test rules`. Each value is one minute.
rule_files: [../../../packaging/monitoring/alerts.yml]
tests:
  - name: each lasting problem raises one alert, across a change of leader
    interval: 1m
    input_series:
      - {series: 'swarmd_lasting_problems{instance="a", kind="node", severity="critical", hostname="h3", node_id="n3"}', values: 1x4 stale}
      - {series: 'swarmd_lasting_problems{instance="b", kind="node", severity="critical", hostname="h3", node_id="n3"}', values: _x6 1x3 stale}
      - {series: 'swarmd_lasting_problems{instance="a", kind="disk", severity="warning", hostname="h2"}', values: 1x4}
      - {series: 'swarmd_lasting_problems{instance="a", kind="crash-loop", severity="critical", service="db"}', values: 1x4}
      - {series: 'swarmd_lasting_problems{instance="a", kind="replicas", severity="warning", service="web"}', values: 1x4}
      - {series: 'swarmd_lasting_problems{instance="a", kind="network", severity="warning"}', values: 1x4}
      - {series: 'swarmd_lasting_problems{instance="a", kind="proxy", severity="critical", hostname="h2"}', values: 1x4}
      - {series: 'swarmd_lasting_problems{instance="a", kind="new", severity="warning"}', values: 1x4}
      - {series: 'swarmd_raft_unreachable_managers{instance="a"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="SwarmdNodeDown", severity="warning", hostname="h3", node_id="n3"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="SwarmdManagerLost", severity="warning"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="SwarmdDiskFull", severity="warning", instance="h2"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="SwarmdServiceDown", severity="critical", service="db"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="SwarmdServiceDegraded", severity="warning", service="web"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="SwarmdNetworkWarning", severity="warning"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="SwarmdProblem", severity="critical", kind="proxy", hostname="h2"}'}
          - {value: 1, labels: 'ALERTS{alertstate="firing", alertname="SwarmdProblem", severity="warning", kind="new"}'}
      # The manager is still away, but as planned work.
      - {expr: ALERTS, eval_time: 15m}
  - name: two leaders within the range report one disk
    interval: 1m
    input_series:
      - {series: 'swarmd_lasting_problems{instance="a", kind="disk", severity="warning", hostname="h2"}', values: 1x4 stale}
      - {series: 'swarmd_lasting_problems{instance="b", kind="disk", severity="warning", hostname="h2"}', values: _x5 1x4}
    promql_expr_test:
      - {expr: count(ALERTS), eval_time: 5m, exp_samples: [{value: 1}]}
