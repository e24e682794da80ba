# Input for `promtool test rules`. Each sample is one minute.

rule_files:
  - ../../../../deploy/alerts.yml
  - ../../../../deploy/mixin-rules.yml
evaluation_interval: 1m

tests:
  - name: a failed Job raises one alert while servers come and go
    interval: 1m
    input_series:
      - &running {series: 'up{job="raftsman", instance="z"}', values: 1x1500}
      # Server a dies at 5m and is back at 15m. All servers are away at 10m. The Job is deleted at 20m.
      - series: kube_job_failed{job="raftsman", instance="a", namespace="n", job_name="report", condition="true"}
        values: 1x4 stale _x9 1x4 stale
      - series: kube_job_failed{job="raftsman", instance="b", namespace="n", job_name="report", condition="true"}
        values: 1x9 stale 1x8 stale
      - series: kube_job_failed{job="raftsman", instance="c", namespace="n", job_name="report", condition="true"}
        values: 1x9 stale 1x8 stale
      - series: kube_job_failed{job="raftsman", instance="b", namespace="n", job_name="report", condition="false"}
        values: 0x19 stale
    alert_rule_test:
      - eval_time: 16m
        alertname: RaftsmanJobFailed
        exp_alerts:
          - exp_labels: {severity: warning, namespace: n, job_name: report}
            exp_annotations:
              summary: Job n/report has failed.
              description: "Run: raftsman job why -n n report. Deleting the Job resolves this alert."
      - {eval_time: 26m, alertname: RaftsmanJobFailed, exp_alerts: []}
    promql_expr_test:
      # One series, firing at each of the last 15 evaluations.
      - expr: count_over_time(ALERTS{alertstate="firing"}[14m30s])
        eval_time: 19m
        exp_samples:
          - labels: '{alertname="RaftsmanJobFailed", alertstate="firing", severity="warning", namespace="n", job_name="report"}'
            value: 15
      # The expression of KubeJobFailed, likewise.
      - expr: count_over_time((kube_job_failed{job="kube-state-metrics"} > 0)[14m30s:1m])
        eval_time: 19m
        exp_samples:
          - labels: '{job="kube-state-metrics", namespace="n", job_name="report", condition="true"}'
            value: 15
      - {expr: 'kube_job_failed{job="kube-state-metrics"}', eval_time: 26m, exp_samples: []}

  - name: a CronJob raises one alert, with or without its failed Job, until a run succeeds
    interval: 1m
    input_series:
      - *running
      - {series: 'kube_job_failed{instance="a", namespace="n", job_name="sweep-1", condition="true"}', values: 1x2 stale}
      - {series: 'kube_job_failed{instance="b", namespace="n", job_name="sweep-1", condition="true"}', values: 1x2 stale}
      - {series: 'kube_job_owner{instance="a", namespace="n", job_name="sweep-1", owner_kind="CronJob"}', values: 1x2 stale}
      - {series: 'kube_job_owner{instance="b", namespace="n", job_name="sweep-1", owner_kind="CronJob"}', values: 1x2 stale}
      - {series: 'raftsman_cronjob_last_run_failed{instance="a", namespace="n", cronjob="sweep"}', values: 1x4 stale}
      - {series: 'raftsman_cronjob_last_run_failed{instance="b", namespace="n", cronjob="sweep"}', values: 1x9 0x9}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertname=~".*Job.*", job_name=""}[9m30s]))
        eval_time: 9m
        exp_samples: [{labels: '{alertname="RaftsmanCronJobFailed"}', value: 10}]
      - {expr: 'ALERTS{job_name!=""}', eval_time: 2m, exp_samples: []}
      - {expr: ALERTS, eval_time: 13m, exp_samples: []}

  - name: each root cause raises one alert, and a blocked run only if its root cause does not
    interval: 1m
    input_series:
      - *running
      - {series: 'kube_job_failed{namespace="n", job_name="root", condition="true"}', values: 1x30}
      - {series: 'kube_job_failed{namespace="n", job_name="blocked", condition="true"}', values: 1x30}
      - {series: 'kube_job_failed{namespace="n", job_name="handler", condition="true"}', values: 1x30}
      - {series: 'kube_job_failed{namespace="n", job_name="cancelled", condition="true"}', values: 1x30}
      - {series: 'kube_job_failed{namespace="n", job_name="orphan", condition="true"}', values: 1x30}
      - {series: 'raftsman_job_verdict{namespace="n", job_name="root", verdict="Failed"}', values: 1x30}
      - {series: 'raftsman_job_verdict{namespace="n", job_name="blocked", verdict="Blocked", root_job="root"}', values: 1x30}
      - {series: 'raftsman_job_verdict{namespace="n", job_name="handler", verdict="Skipped", root_job="fine"}', values: 1x30}
      - {series: 'raftsman_job_verdict{namespace="n", job_name="cancelled", verdict="Cancelled"}', values: 1x30}
      - {series: 'raftsman_job_verdict{namespace="n", job_name="orphan", verdict="Blocked", root_job="cancelled"}', values: 1x30}
      - {series: 'raftsman_cronjob_last_run_failed{namespace="n", cronjob="extract"}', values: 1x30}
      - {series: 'raftsman_cronjob_last_run_failed{namespace="n", cronjob="load"}', values: 1x30}
      - {series: 'raftsman_cronjob_last_run_failed{namespace="n", cronjob="report"}', values: 1x30}
      - {series: 'raftsman_cronjob_verdict{namespace="n", cronjob="extract", verdict="Rejected"}', values: 1x30}
      - {series: 'kube_cronjob_next_schedule_time{namespace="n", cronjob="extract"}', values: 0x30}
      - {series: 'raftsman_cronjob_verdict{namespace="n", cronjob="load", verdict="Blocked", root_cronjob="extract"}', values: 1x30}
      - {series: 'raftsman_cronjob_verdict{namespace="n", cronjob="report", verdict="Blocked", root_cronjob="gone"}', values: 1x30}
    promql_expr_test:
      - expr: count by (alertname, job_name, cronjob) (ALERTS)
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="RaftsmanJobFailed", job_name="root"}', value: 1}
          - {labels: '{alertname="RaftsmanJobFailed", job_name="orphan"}', value: 1}
          - {labels: '{alertname="RaftsmanCronJobFailed", cronjob="extract"}', value: 1}
          - {labels: '{alertname="RaftsmanCronJobFailed", cronjob="report"}', value: 1}

  - name: only a Job that is still active after 12 hours is not completed
    interval: 1m
    input_series:
      - *running
      - {series: 'kube_job_status_start_time{instance="a", namespace="n", job_name="slow"}', values: -43000x10}
      - {series: 'kube_job_status_start_time{instance="b", namespace="n", job_name="slow"}', values: -43000x10}
      - {series: 'kube_job_status_active{instance="a", namespace="n", job_name="slow"}', values: 2x10}
      - {series: 'kube_job_status_active{instance="b", namespace="n", job_name="slow"}', values: 2x10}
      - {series: 'kube_job_status_start_time{instance="a", namespace="n", job_name="done"}', values: -43000x10}
      - {series: 'kube_job_status_active{instance="a", namespace="n", job_name="done"}', values: 0x10}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 2m, exp_samples: []}
      - expr: count by (alertname, job_name) (ALERTS)
        eval_time: 5m
        exp_samples: [{labels: '{alertname="RaftsmanJobNotCompleted", job_name="slow"}', value: 1}]
      # The expression of KubeJobNotCompleted.
      - expr: |
          time() - max by (namespace, job_name, cluster) (kube_job_status_start_time{job="kube-state-metrics"}
            and kube_job_status_active{job="kube-state-metrics"} > 0) > 43200
        eval_time: 5m
        exp_samples: [{labels: '{namespace="n", job_name="slow"}', value: 43300}]

  - name: late and missed runs, but not because of a pause or a server that is behind
    interval: 1m
    input_series:
      - *running
      - {series: 'kube_cronjob_next_schedule_time{instance="a", namespace="n", cronjob="blocked"}', values: 60x30}
      - {series: 'kube_cronjob_next_schedule_time{instance="b", namespace="n", cronjob="blocked"}', values: 60x30}
      - {series: 'kube_cronjob_next_schedule_time{instance="a", namespace="n", cronjob="fine"}', values: 60x30}
      - {series: 'kube_cronjob_next_schedule_time{instance="b", namespace="n", cronjob="fine"}', values: 60+60x30}
      - {series: 'raftsman_cronjob_scheduled_runs_total{instance="a", namespace="n", cronjob="fine", outcome="missed"}', values: 3x90}
      # The servers were down from 5m to 20m.
      - series: raftsman_cronjob_scheduled_runs_total{instance="a", namespace="n", cronjob="outage", outcome="missed"}
        values: 0x4 stale _x14 2x70
      - series: raftsman_cronjob_scheduled_runs_total{instance="b", namespace="n", cronjob="outage", outcome="missed"}
        values: _x20 2x70
      - series: raftsman_cronjob_scheduled_runs_total{instance="a", namespace="n", cronjob="paused", outcome="missed"}
        values: 0x9 359x80
      - {series: 'kube_cronjob_spec_suspend{instance="a", namespace="n", cronjob="paused"}', values: 1x9 0x80}
    promql_expr_test:
      - expr: count by (alertname, cronjob) (count_over_time(ALERTS{alertstate="firing"}[90m]))
        eval_time: 89m
        exp_samples:
          - {labels: '{alertname="RaftsmanCronJobLate", cronjob="blocked"}', value: 1}
          - {labels: '{alertname="RaftsmanCronJobMissed", cronjob="outage"}', value: 1}
      - {expr: ALERTS, eval_time: 70m, exp_samples: []}

  - name: each fault of the cluster raises one alert
    interval: 1m
    input_series:
      - *running
      - {series: 'raftsman_state_metrics_omitted{instance="a", class="failed_jobs"}', values: 0x9 5x30}
      - {series: 'raftsman_state_metrics_omitted{instance="b", class="failed_jobs"}', values: 0x9 5x30}
      - {series: 'raftsman_state_metrics_omitted{instance="a", class="other_complete_jobs"}', values: 5x40}
      - {series: 'raftsman_agent_logs_dropped_total{instance="n1", reason="size"}', values: 0x9 1+1x30}
      - {series: 'raftsman_agent_log_uploads_total{instance="n1", result="failed"}', values: 0x9 1+1x30}
      - {series: 'raftsman_agent_log_uploads_total{instance="n2", result="failed"}', values: 0x9 1+1x30}
      - {series: 'raftsman_history_dropped_total{instance="a", reason="full"}', values: 0x9 1+1x30}
      - {series: 'raftsman_webhook_dropped_total{instance="a", webhook="w", reason="expired"}', values: 0x9 1+1x30}
      # The delivering server changes at 20m.
      - {series: 'raftsman_webhook_backlog{instance="a", webhook="w"}', values: 0x9 4x9 stale}
      - {series: 'raftsman_webhook_backlog{instance="b", webhook="w"}', values: _x21 4x20}
      - {series: 'raftsman_webhook_backlog{instance="b", webhook="busy"}', values: 4x40}
      - {series: 'raftsman_webhook_deliveries_total{instance="b", webhook="busy", result="success"}', values: 0+9x40}
      - {series: 'etcd_server_has_leader{job="raftsman", instance="a"}', values: 1x9 0x30}
      - {series: 'etcd_server_has_leader{job="another-etcd", instance="e"}', values: 0x40}
      - {series: 'raftsman_store_alarms{job="raftsman", instance="a"}', values: 0x9 1x30}
      - {series: 'raftsman_store_alarms{job="raftsman", instance="b"}', values: 0x9 1x30}
      - {series: 'raftsman_capacity_level{instance="a", resource="memory"}', values: 0x9 1x30}
      - {series: 'raftsman_capacity_level{instance="b", resource="memory"}', values: 0x9 2x30}
      - {series: 'raftsman_capacity_level{instance="b", resource="store"}', values: 0x9 1x30}
      - {series: 'raftsman_controllers_leading{instance="a"}', values: 1x4 0x35}
      - {series: 'raftsman_controllers_leading{instance="b"}', values: 0x5 1x3 0x30}
      - {series: 'raftsman_agent_unhealthy{instance="a"}', values: 0x10 1x30}
      - {series: 'raftsman_nodes{instance="a", ready="unknown"}', values: 0x9 1x30}
      - {series: 'raftsman_nodes{instance="b", ready="unknown"}', values: 0x9 1x30}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[10m])', eval_time: 9m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="RaftsmanFailuresOmitted"}', value: 1}
          - {labels: '{alertname="RaftsmanLogsDropped"}', value: 1}
          - {labels: '{alertname="RaftsmanLogUploadsFailing"}', value: 1}
          - {labels: '{alertname="RaftsmanHistoryDropped"}', value: 1}
          - {labels: '{alertname="RaftsmanWebhookEventsDropped"}', value: 1}
          - {labels: '{alertname="RaftsmanWebhookFailing"}', value: 1}
          - {labels: '{alertname="RaftsmanNoLeader"}', value: 1}
          - {labels: '{alertname="RaftsmanStoreAlarm"}', value: 1}
          - {labels: '{alertname="RaftsmanClusterNearlyFull"}', value: 2}
          - {labels: '{alertname="RaftsmanClusterFull"}', value: 1}
          - {labels: '{alertname="RaftsmanControllersNotLeading"}', value: 1}
          - {labels: '{alertname="RaftsmanNodeNotReady"}', value: 1}
          - {labels: '{alertname="RaftsmanNodeUnhealthy"}', value: 1}

  - name: one server is dead
    interval: 1m
    input_series:
      - *running
      - {series: 'up{job="raftsman", instance="c"}', values: 1x4 0x15}
      - {series: 'raftsman_health_findings{instance="a", kind="MemberDown", severity="error", subject="server/c"}', values: _x5 1x15}
      - {series: 'raftsman_health_findings{instance="b", kind="MemberDown", severity="error", subject="server/c"}', values: _x5 1x15}
      - {series: 'up{job="raftsman-agent", instance="n1"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, instance, subject) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanServerDown", instance="c"}', value: 1}
          - {labels: '{alertname="RaftsmanMemberDown", subject="server/c"}', value: 1}

  - name: all servers are dead, and an agent in their job is not
    interval: 1m
    input_series:
      - {series: 'up{job="raftsman", instance="a"}', values: 1x4 0x15}
      - {series: 'up{job="raftsman", instance="b"}', values: 1x4 0x15}
      - {series: 'up{job="raftsman", instance="c"}', values: 1x4 0x15}
      - {series: 'up{job="raftsman", instance="n1"}', values: 1x20}
      - {series: 'raftsman_agent_unhealthy{job="raftsman", instance="n1"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, instance, subject) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanAllServersDown"}', value: 1}
          - {labels: '{alertname="RaftsmanServerDown", instance="a"}', value: 1}
          - {labels: '{alertname="RaftsmanServerDown", instance="b"}', value: 1}
          - {labels: '{alertname="RaftsmanServerDown", instance="c"}', value: 1}

  - name: the only server is dead, in a job with another name
    interval: 1m
    input_series:
      - {series: 'up{job="batch", instance="a"}', values: 1x4 0x15}
      - {series: 'raftsman_agent_streams{job="batch", instance="a"}', values: 2x4 stale}
    promql_expr_test:
      - expr: count by (alertname, instance, subject) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanAllServersDown"}', value: 1}
          - {labels: '{alertname="RaftsmanServerDown", instance="a"}', value: 1}

  - name: the targets of one cluster of two have vanished
    interval: 1m
    input_series:
      - {series: 'up{cluster="east", job="raftsman", instance="a"}', values: 1x4 stale}
      - {series: 'up{cluster="west", job="raftsman", instance="a"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, cluster) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanAllServersDown", cluster="east"}', value: 1}

  - name: no server has ever been a target
    interval: 1m
    input_series:
      - {series: 'up{job="other", instance="x"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, instance, subject) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanAllServersDown"}', value: 1}

  - name: a firewalled leader is still scraped
    interval: 1m
    input_series:
      - *running
      - {series: 'raftsman_health_findings{instance="a", kind="MemberImpaired", severity="error", subject="server/a"}', values: _x5 1x15}
      - {series: 'raftsman_health_findings{instance="b", kind="MemberDown", severity="error", subject="server/a"}', values: _x5 1x15}
    promql_expr_test:
      - expr: count by (alertname, instance, subject) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanMemberDown", subject="server/a"}', value: 1}

  - name: a server that is cut off is not believed
    interval: 1m
    input_series:
      - *running
      - {series: 'raftsman_health_findings{instance="a", kind="NoQuorum", severity="error"}', values: 0x4 1x15}
      - {series: 'raftsman_health_findings{instance="a", kind="MemberDown", severity="error", subject="server/b"}', values: _x5 1x15}
      - {series: 'raftsman_health_findings{instance="b", kind="NoQuorum", severity="error"}', values: 0x20}
      - {series: 'raftsman_health_findings{instance="b", kind="MemberDown", severity="error", subject="server/a"}', values: _x5 1x15}
    promql_expr_test:
      - expr: count by (alertname, instance, subject) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanMemberDown", subject="server/a"}', value: 1}

  - name: no server has a quorum
    interval: 1m
    input_series:
      - *running
      - {series: 'raftsman_health_findings{instance="a", kind="NoQuorum", severity="error"}', values: 0x4 1x15}
      - {series: 'raftsman_health_findings{instance="b", kind="NoQuorum", severity="error"}', values: 0x4 1x15}
    promql_expr_test:
      - expr: count by (alertname, kind) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanHealthError", kind="NoQuorum"}', value: 1}

  - name: a read-only node raises one alert if its agent is scraped
    interval: 1m
    input_series:
      - *running
      - {series: 'raftsman_health_findings{instance="a", kind="NodeUnhealthy", severity="warning", subject="node/n2"}', values: _x5 1x15}
      - {series: 'raftsman_agent_unhealthy{instance="n2:9090"}', values: 0x4 1x15}
    promql_expr_test:
      - expr: count by (alertname, instance, subject) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftsmanNodeUnhealthy", instance="n2:9090"}', value: 1}

  - name: faults of nodes, disks and data need only the series of a server
    interval: 1m
    input_series:
      - *running
      - {series: 'raftsman_health_findings{instance="a", kind="NodeUnhealthy", severity="warning", subject="node/n2"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="NetworkUnavailable", severity="warning", subject="node/n3"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="NodePressure", severity="warning", subject="node/n4"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="ClockSkew", severity="warning", subject="node/n5"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="DeviceMissing", severity="warning", subject="node/n6"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="ServerDiskFull", severity="error", subject="server/b"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="ServerDiskLow", severity="warning", subject="server/c"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="CertificateExpiring", severity="warning", subject="server/a"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="BackupFailing", severity="warning"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="APIPortUnreachable", severity="warning", subject="server/c"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="FilesLost", severity="warning"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, subject) (count_over_time(ALERTS{alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="RaftsmanNodeUnhealthy", subject="node/n2"}', value: 1}
          - {labels: '{alertname="RaftsmanNodeNetworkFailing", subject="node/n3"}', value: 1}
          - {labels: '{alertname="RaftsmanNodePressure", subject="node/n4"}', value: 1}
          - {labels: '{alertname="RaftsmanClockSkew", subject="node/n5"}', value: 1}
          - {labels: '{alertname="RaftsmanHealthWarning", subject="node/n6"}', value: 1}
          - {labels: '{alertname="RaftsmanHealthError", subject="server/b"}', value: 1}
          - {labels: '{alertname="RaftsmanServerDiskLow", subject="server/c"}', value: 1}
          - {labels: '{alertname="RaftsmanCertificateExpiring", subject="server/a"}', value: 1}
          - {labels: '{alertname="RaftsmanBackupFailing"}', value: 1}
          - {labels: '{alertname="RaftsmanAPIPortUnreachable", subject="server/c"}', value: 1}
          - {labels: '{alertname="RaftsmanFilesLost"}', value: 1}

  - name: a rolling restart of a new cluster raises nothing
    interval: 1m
    input_series:
      # Each machine is away for two minutes, and the next follows without a pause.
      - {series: 'up{job="raftsman", instance="a"}', values: 1x1 0x1 1x36}
      - {series: 'up{job="raftsman", instance="b"}', values: 1x3 0x1 1x34}
      - {series: 'up{job="raftsman", instance="c"}', values: 1x5 0x1 1x32}
      - {series: 'raftsman_health_findings{instance="b", kind="MemberDown", severity="error", subject="server/a"}', values: _x2 1x1 stale}
      - {series: 'raftsman_health_findings{instance="c", kind="MemberDown", severity="error", subject="server/b"}', values: _x4 1x1 stale}
      - {series: 'raftsman_health_findings{instance="a", kind="MemberDown", severity="error", subject="server/c"}', values: _x6 1x1 stale}
      - {series: 'raftsman_health_findings{instance="c", kind="NoQuorum", severity="error"}', values: 0 0 1 0x37}
      - {series: 'raftsman_health_findings{instance="a", kind="SettingsDiffer", severity="warning"}', values: 0x3 1x3 0x32}
      - {series: 'raftsman_health_findings{instance="a", kind="NodeUnhealthy", severity="warning", subject="node/n1"}', values: _x8 1x1 stale}
      - {series: 'raftsman_health_findings{instance="a", kind="NodeUnhealthy", severity="warning", subject="node/n2"}', values: _x10 1x1 stale}
      - {series: 'raftsman_health_findings{instance="a", kind="NodeUnhealthy", severity="warning", subject="node/n3"}', values: _x12 1x1 stale}
      - {series: 'raftsman_health_findings{instance="a", kind="NodeUnhealthy", severity="warning", subject="node/n4"}', values: _x14 1x1 stale}
      - {series: 'raftsman_health_findings{instance="a", kind="BackupNotConfigured", severity="warning"}', values: 1x40}
      - {series: 'raftsman_health_findings{instance="a", kind="RecoveryKeyUnconfirmed", severity="warning"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, instance, subject) (count_over_time(ALERTS{alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples: []
