# A DAG: extract -> transform (eight shards) -> load. Then cleanup runs whatever the result of load, and alarm only if it failed.
# Jobs can be created in any order. This file lists them in reverse.
apiVersion: batch/v1
kind: Job
metadata:
  name: alarm
spec:
  dependsOn:
  - name: load
    condition: Failed
    whenFailed: Wait    # If load succeeds, keep waiting. By default this Job would then fail with DependencyFailed.
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: alarm
        image: busybox
        command: ["/bin/sh", "-c", "echo the pipeline has failed"]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: cleanup
spec:
  dependsOn:
  - name: load
    condition: Finished
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: cleanup
        image: busybox
        command: ["/bin/sh", "-c", "echo cleaned up"]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: load
spec:
  dependsOn:
  - name: transform
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: load
        image: busybox
        command: ["/bin/sh", "-c", "echo loading; sleep 1; echo loaded 8 parts"]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: transform
spec:
  dependsOn:
  - name: extract
  completionMode: Indexed
  completions: 8
  parallelism: 4
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: transform
        image: busybox
        command: ["/bin/sh", "-c", "echo transforming part $JOB_COMPLETION_INDEX; sleep 1"]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: extract
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: extract
        image: busybox
        command: ["/bin/sh", "-c", "echo extracting; sleep 1; echo extracted 8 parts"]
