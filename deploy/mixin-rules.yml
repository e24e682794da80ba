# Prometheus recording rules for the kubernetes-mixin's alerts KubeJobFailed and KubeJobNotCompleted.
#
# Those alerts expect one exporter with the label job="kube-state-metrics". These rules merge the series of all servers into one
# with that label, so the alerts work unchanged and fire once. Scrape the servers under any other job name.

groups:
  - name: raftsman-kubernetes-mixin
    rules:
      - record: kube_job_failed
        expr: max by (cluster, namespace, job_name, condition) (max_over_time(kube_job_failed{job!="kube-state-metrics"}[2m]))
        labels: {job: kube-state-metrics}

      - record: kube_job_status_active
        expr: max by (cluster, namespace, job_name) (max_over_time(kube_job_status_active{job!="kube-state-metrics"}[2m]))
        labels: {job: kube-state-metrics}

      - record: kube_job_status_start_time
        expr: max by (cluster, namespace, job_name) (max_over_time(kube_job_status_start_time{job!="kube-state-metrics"}[2m]))
        labels: {job: kube-state-metrics}
