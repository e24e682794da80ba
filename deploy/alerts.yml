# Prometheus alerting rules for Raftsman. docs/operations/monitoring.md explains them.
#
# Every server exports the series of Jobs and CronJobs. `max by` merges them, so an alert fires once and outlasts the loss of a
# server. `max_over_time` bridges the restart of a single one.

groups:
  - name: raftsman-jobs
    rules:
      # A blocked Job or CronJob raises an alert only if its root cause does not.
      - alert: RaftsmanJobFailed
        expr: |
          max by (cluster, namespace, job_name) (max_over_time(kube_job_failed{condition="true"}[2m])) > 0
          unless on (cluster, namespace, job_name) max_over_time(kube_job_owner{owner_kind="CronJob"}[2m])
          unless on (cluster, namespace, job_name) max_over_time(raftsman_job_verdict{verdict=~"Skipped|Cancelled"}[2m])
          unless on (cluster, namespace, job_name) (
            max_over_time(raftsman_job_verdict{verdict="Blocked", root_cronjob=""}[2m]) and on (cluster, namespace, root_job)
            label_replace(max_over_time(raftsman_job_verdict{verdict="Failed"}[2m]), "root_job", "$1", "job_name", "(.+)"))
          unless on (cluster, namespace, job_name) (
            max_over_time(raftsman_job_verdict{verdict="Blocked"}[2m]) and on (cluster, namespace, root_cronjob)
            label_replace(max_over_time(raftsman_cronjob_verdict{verdict=~"Failed|Replaced|Rejected"}[2m]),
              "root_cronjob", "$1", "cronjob", "(.+)"))
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed."
          description: "Run: raftsman job why -n {{ $labels.namespace }} {{ $labels.job_name }}. Deleting the Job resolves this alert."

      - alert: RaftsmanJobNotCompleted
        expr: |
          time() - max by (cluster, namespace, job_name) (max_over_time(kube_job_status_start_time[2m])) > 12 * 3600
          and on (cluster, namespace, job_name) max_over_time(kube_job_status_active[2m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.namespace }}/{{ $labels.job_name }} has been active for more than 12 hours."

      - alert: RaftsmanCronJobFailed
        expr: |
          max by (cluster, namespace, cronjob) (max_over_time(raftsman_cronjob_last_run_failed[2m])) > 0
          unless on (cluster, namespace, cronjob) (
            max_over_time(raftsman_cronjob_verdict{verdict="Blocked"}[2m]) and on (cluster, namespace, root_cronjob)
            label_replace(max_over_time(raftsman_cronjob_verdict{verdict=~"Failed|Replaced|Rejected"}[2m]),
              "root_cronjob", "$1", "cronjob", "(.+)"))
        labels: {severity: warning}
        annotations:
          summary: "The latest run of CronJob {{ $labels.namespace }}/{{ $labels.cronjob }} has failed."
          description: "Run: raftsman cron history -n {{ $labels.namespace }} {{ $labels.cronjob }}"

      - alert: RaftsmanCronJobLate
        expr: |
          time() - max by (cluster, namespace, cronjob) (max_over_time(kube_cronjob_next_schedule_time[2m])) > 600
          unless on (cluster, namespace, cronjob) max_over_time(raftsman_cronjob_verdict{verdict="Rejected"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A run of CronJob {{ $labels.namespace }}/{{ $labels.cronjob }} is more than 15 minutes late."

      # Runs that fell into a pause are counted as missed when the CronJob is resumed.
      - alert: RaftsmanCronJobMissed
        expr: |
          max by (cluster, namespace, cronjob) (max_over_time(raftsman_cronjob_scheduled_runs_total{outcome="missed"}[2m]))
            > min by (cluster, namespace, cronjob) (min_over_time(raftsman_cronjob_scheduled_runs_total{outcome="missed"}[1h]))
          unless on (cluster, namespace, cronjob) max_over_time(kube_cronjob_spec_suspend[70m]) > 0
          unless on (cluster, namespace, cronjob) max_over_time(raftsman_cronjob_verdict{verdict="Rejected"}[2m])
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "CronJob {{ $labels.namespace }}/{{ $labels.cronjob }} has missed a run in the last hour."

      - alert: RaftsmanFailuresOmitted
        expr: max by (cluster, class) (max_over_time(raftsman_state_metrics_omitted{class=~"fail.*"}[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} objects of the class {{ $labels.class }} have no series, so they raise no alert."

  - name: raftsman-data-loss
    rules:
      - alert: RaftsmanLogsDropped
        expr: sum by (cluster, instance) (increase(raftsman_agent_logs_dropped_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Agent {{ $labels.instance }} has dropped container logs that were not archived."

      - alert: RaftsmanLogUploadsFailing
        expr: sum by (cluster) (increase(raftsman_agent_log_uploads_total{result="failed"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Agents cannot upload container logs to the archive."

      - alert: RaftsmanHistoryDropped
        expr: sum by (cluster) (increase(raftsman_history_dropped_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Jobs have ended without a record in the history."

      - alert: RaftsmanWebhookEventsDropped
        expr: sum by (cluster, webhook) (increase(raftsman_webhook_dropped_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Events for the webhook {{ $labels.webhook }} were dropped."

      - alert: RaftsmanWebhookFailing
        expr: |
          sum by (cluster, webhook) (max_over_time(raftsman_webhook_backlog[2m])) > 0
          unless sum by (cluster, webhook) (increase(raftsman_webhook_deliveries_total{result="success"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The webhook {{ $labels.webhook }} takes no events. Run: raftsman webhook list"

  # These need no living server. A target counts as a server if its job has one of the names in prometheus.yml, or for a day
  # after it last exported a server's series.
  - name: raftsman-servers
    rules:
      - record: raftsman:server_up
        expr: |
          (up{job=~"raftsman|raftsman-api"} unless raftsman_agent_unhealthy)
          or (up and max_over_time(raftsman_agent_streams[1d]))
          or (raftsman_agent_streams >= bool 0)

      - alert: RaftsmanServerDown
        expr: raftsman:server_up == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "Server {{ $labels.instance }} cannot be scraped. Run: raftsman status"

      - alert: RaftsmanAllServersDown
        expr: |
          (group by (cluster) (max_over_time(raftsman:server_up[1d])) unless on (cluster) raftsman:server_up == 1)
          or absent_over_time(raftsman:server_up[1d])
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "All servers are down or missing from Prometheus' targets, so no other alert about the cluster can fire."

  - name: raftsman-cluster
    rules:
      # The findings of `raftsman status`. A server that is cut off blames the others, so it counts only if none has a quorum.
      - record: raftsman:health_findings
        expr: |
          max by (cluster, kind, severity, subject) (
            raftsman_health_findings > 0
            unless ignoring (kind, severity, subject) (
              raftsman_health_findings{kind="NoQuorum"} > 0 and on (cluster) raftsman_health_findings{kind="NoQuorum"} == 0))

      - alert: RaftsmanMemberDown
        expr: max by (cluster, subject) (raftsman:health_findings{kind=~"MemberDown|MemberImpaired"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The store member {{ $labels.subject }} is down or only partly reachable. Run: raftsman status"

      # Every error that has no alert of its own, including those of later releases.
      - alert: RaftsmanHealthError
        expr: |
          max_over_time(raftsman:health_findings{severity="error", kind!~"MemberDown|MemberImpaired|Alarm|ClusterFull"}[1m])
          or (raftsman:health_findings{kind="ClusterFull"} unless on (cluster) raftsman_capacity_level == 2)
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.kind }} on {{ or $labels.subject "the cluster" }}. Run: raftsman status'

      - alert: RaftsmanNoLeader
        expr: etcd_server_has_leader == 0 and on (job, instance) raftsman_store_alarms
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Member {{ $labels.instance }} is partitioned, or the store has no quorum."

      - alert: RaftsmanStoreAlarm
        expr: max by (cluster) (raftsman_store_alarms) > 0 or sum by (cluster) (raftsman:health_findings{kind="Alarm"})
        labels: {severity: critical}
        annotations:
          summary: "The store has an alarm. Run: raftsman status"

      - alert: RaftsmanClusterNearlyFull
        expr: max by (cluster, resource) (raftsman_capacity_level) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster nears its {{ $labels.resource }} limit."
          description: "For the largest namespaces and the command that frees them, run: raftsman status"

      - alert: RaftsmanClusterFull
        expr: max by (cluster, resource) (raftsman_capacity_level) == 2
        labels: {severity: critical}
        annotations:
          summary: "New Jobs are refused, because the {{ $labels.resource }} is nearly full."
          description: "For the largest namespaces and the command that frees them, run: raftsman status"

      - alert: RaftsmanControllersNotLeading
        expr: max by (cluster) (raftsman_controllers_leading) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No controller is running Jobs."

      # The servers' findings stand in if the agents are not scraped.
      - alert: RaftsmanNodeUnhealthy
        expr: |
          raftsman_agent_unhealthy > 0
          or on (cluster) label_replace(raftsman:health_findings{kind="NodeUnhealthy", subject!=""}, "instance", "$1", "subject", "node/(.+)")
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The health check of {{ $labels.instance }} fails. Run: raftsman node list"

      - alert: RaftsmanNodeNotReady
        expr: max by (cluster) (sum without (ready) (raftsman_nodes{ready!="true"})) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are not ready. Run: raftsman node list"

      - alert: RaftsmanNodePressure
        expr: max_over_time(raftsman:health_findings{kind="NodePressure"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Disk, memory or PIDs are short on {{ or $labels.subject "more nodes" }}. Run: raftsman status'

      - alert: RaftsmanNodeNetworkFailing
        expr: max_over_time(raftsman:health_findings{kind=~"NetworkUnavailable|NetworkDegraded"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.kind }} on {{ or $labels.subject "more nodes" }}. Run: raftsman status'

      - alert: RaftsmanAPIPortUnreachable
        expr: raftsman:health_findings{kind="APIPortUnreachable"}
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Other servers cannot connect to the API port of {{ $labels.subject }}. Check its firewall."

      - alert: RaftsmanServerDiskLow
        expr: max_over_time(raftsman:health_findings{kind="ServerDiskLow"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A disk of {{ $labels.subject }} will soon be too full for files or logs. Run: raftsman status'

      - alert: RaftsmanClockSkew
        expr: max_over_time(raftsman:health_findings{kind="ClockSkew"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The time is wrong on {{ or $labels.subject "more machines" }}. Run: raftsman status'

      - alert: RaftsmanBackupFailing
        expr: max_over_time(raftsman:health_findings{kind="BackupFailing"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A scheduled snapshot has failed, is overdue or is gone. Run: raftsman status'

      - alert: RaftsmanCertificateExpiring
        expr: max_over_time(raftsman:health_findings{kind="CertificateExpiring"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A certificate of {{ or $labels.subject "the cluster" }} expires soon. Run: raftsman status'

      - alert: RaftsmanFilesLost
        expr: max_over_time(raftsman:health_findings{kind="FilesLost"}[2m])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'No server has the data of some uploads or results. Run: raftsman status'

      - alert: RaftsmanHealthWarning
        expr: |
          max_over_time(raftsman:health_findings{
            kind=~"AgentOutdated|DeviceMissing|EncryptionIncomplete|EvictionPaused|FilesFull|FilesUncopied|LogsUncopied|MemberNotVoting|ProviderUnreachable|RetirementBlocked"}[2m])
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.kind }} on {{ or $labels.subject "the cluster" }}. Run: raftsman status'
