# The tests of DistlockExpectationUnmet. A member stops exporting the verdicts when it stops leading, which "stale" marks.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: the alert follows the verdict, and names its subject and its first cause
    interval: 15s
    input_series:
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="report"}', values: '0x3 stale _x6 0x4'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="report",cause="failed"}', values: '_x4 1x3 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="report",cause="runs-long"}', values: '_x8 1x2 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="prefix",name="removed/",cause="refused"}', values: '_x6 1 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock"}', values: '0x13 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",cause="expiring"}', values: '_x14 1'}
    alert_rule_test:
      - eval_time: 1m
        alertname: DistlockExpectationUnmet
        exp_alerts:
          - exp_labels: {severity: ticket, job: locks, kind: lock, name: report, cause: failed}
            exp_annotations:
              summary: report in locks does not meet its expectation (failed)
              description: Run distlock expectations for the full reason.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlockexpectationunmet
      - eval_time: 3m30s
        alertname: DistlockExpectationUnmet
        exp_alerts:
          - exp_labels: {severity: ticket, job: locks, kind: lock, cause: expiring}
            exp_annotations:
              summary: A lock in locks keeps expiring
              description: Run distlock expectations for the lock's name and the full reason.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlockexpectationunmet
    promql_expr_test:
      - {expr: &firing 'count by (cause) (ALERTS{alertname="DistlockExpectationUnmet",alertstate="firing"})', eval_time: 45s, exp_samples: []}
      - {expr: *firing, eval_time: 1m30s, exp_samples: [{labels: '{cause="failed"}', value: 1}, {labels: '{cause="refused"}', value: 1}]}
      - {expr: *firing, eval_time: 2m, exp_samples: [{labels: '{cause="failed"}', value: 1}]}
      - {expr: *firing, eval_time: 2m30s, exp_samples: [{labels: '{cause="failed"}', value: 1}]}
      - {expr: *firing, eval_time: 2m45s, exp_samples: []}

  # For a minute there is no leader, and later both b and c appear to lead. Another cluster is scraped all the time.
  - name: failovers neither clear nor duplicate an alert, nor bring back one that has just cleared
    interval: 15s
    input_series:
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="report",cause="failed"}', values: '1x3 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="b",kind="lock",name="report",cause="failed"}', values: '_x8 1x3 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="c",kind="lock",name="report",cause="failed"}', values: '_x11 1x5 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="scheduler",cause="vacant"}', values: '1x2 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="scheduler"}', values: '_x3 0 stale'}
      - {series: 'distlock_leader{job="locks",instance="a"}', values: '1x3 0x26'}
      - {series: 'distlock_leader{job="locks",instance="b"}', values: '0x7 1x3 0x18'}
      - {series: 'distlock_leader{job="locks",instance="c"}', values: '0x10 1x5 0x13'}
      - {series: 'distlock_expectation_unmet{job="another cluster",instance="a",kind="lock"}', values: '0x30'}
    promql_expr_test:
      - expr: 'count_over_time(ALERTS{alertname="DistlockExpectationUnmet"}[10m])' # evaluations in which it fired
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="DistlockExpectationUnmet",alertstate="firing",severity="ticket",job="locks",kind="lock",name="report",cause="failed"}', value: 17}
          - {labels: '{alertname="DistlockExpectationUnmet",alertstate="firing",severity="ticket",job="locks",kind="lock",name="scheduler",cause="vacant"}', value: 3}
      - {expr: *firing, eval_time: 5m45s, exp_samples: [{labels: '{cause="failed"}', value: 1}]}
      - {expr: *firing, eval_time: 6m15s, exp_samples: [{labels: '{cause="failed"}', value: 1}]} # there is still no leader

  - name: a row that was met in between has a new cause, and rows without an entry have no name
    interval: 15s
    input_series:
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="report",cause="failed"}', values: '1 1 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="report"}', values: '_ _ 0 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="lock",name="report",cause="lost"}', values: '_ _ _ 1 stale'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="group",cause="failing"}', values: '_x4 1'}
      - {series: 'distlock_expectation_unmet{job="locks",instance="a",kind="file",cause="invalid"}', values: '_x4 1'}
    promql_expr_test:
      - {expr: *firing, eval_time: 45s, exp_samples: [{labels: '{cause="lost"}', value: 1}]}
    alert_rule_test:
      - eval_time: 1m
        alertname: DistlockExpectationUnmet
        exp_alerts:
          - exp_labels: {severity: ticket, job: locks, kind: group, cause: failing}
            exp_annotations:
              summary: A group of workers in locks has failing items
              description: Run distlock expectations for the group's name and the full reason.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlockexpectationunmet
          - exp_labels: {severity: ticket, job: locks, kind: file, cause: invalid}
            exp_annotations:
              summary: The leader of locks has rejected its file of expectations
              description: Run distlock expectations for the file's name and the full reason.
              runbook_url: https://github.com/distlock/distlock/blob/HEAD/docs/runbook.md#distlockexpectationunmet
