apiVersion: v1
kind: ServiceAccount
metadata:
  name: report
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: report
data:
  greeting: {{ .Values.greeting | quote }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: report
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: report-{{ .Values.greeting }}
spec:
  template:
    spec:
      restartPolicy: Never
      serviceAccountName: report
      volumes: [{name: data, persistentVolumeClaim: {claimName: report}}]
      containers:
        - name: main
          image: host
          command: [sh, -c, 'printenv greeting >>/srv/all; xargs </srv/all']
          envFrom: [{configMapRef: {name: report}}]
          volumeMounts: [{name: data, mountPath: /srv}]
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migration
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - {name: main, image: host, command: [{{ .Values.migration | quote }}]}
---
apiVersion: v1
kind: Pod
metadata:
  name: test
  annotations:
    helm.sh/hook: test
spec:
  restartPolicy: Never
  containers:
    - {name: main, image: host, command: [sh, -c, 'echo "tested $greeting"'], envFrom: [{configMapRef: {name: report}}]}
