# The work of `make demo-cluster` and docs/tutorials/failover.md. Each task first appends a line to a file on its node, so the
# files show what ran, whatever the control plane reports.
apiVersion: batch/v1
kind: Job
metadata:
  name: tasks
spec:
  completionMode: Indexed
  completions: 30
  parallelism: 6
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: main
        image: busybox
        command: [sh, -c, 'echo "$JOB_COMPLETION_INDEX" >> /mnt/tasks; sleep 5']
        volumeMounts: [{name: starts, mountPath: /mnt}]
      volumes:
      - {name: starts, hostPath: {path: /var/tmp/starts, type: DirectoryOrCreate}}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: ticks
spec:
  schedule: "@every 5s"
  # A time that passes during the election runs late instead of being skipped.
  catchUp: All
  successfulJobsHistoryLimit: 100
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          containers:
          - name: main
            image: busybox
            command: [sh, -c, 'echo "$CRONJOB_SCHEDULED_TIME" >> /mnt/ticks']
            volumeMounts: [{name: starts, mountPath: /mnt}]
          volumes:
          - {name: starts, hostPath: {path: /var/tmp/starts, type: DirectoryOrCreate}}
