# Runs eight Pods, two at a time. Each takes 30 seconds.
apiVersion: batch/v1
kind: Job
metadata:
  name: paral
spec:
  completions: 8
  parallelism: 2
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: paral
        image: busybox
        command: ["/bin/sh", "-c", "sleep 30; date"]
