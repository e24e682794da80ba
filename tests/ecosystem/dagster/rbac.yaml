# The rules of the Role in Dagster's Helm chart (helm/dagster/templates/role.yaml).
apiVersion: v1
kind: ServiceAccount
metadata: {name: dagster}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: dagster}
rules:
  - {apiGroups: [batch], resources: [jobs, jobs/status], verbs: ["*"]}
  - {apiGroups: [""], resources: [pods, pods/log, pods/status], verbs: ["*"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: dagster}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: dagster}
subjects: [{kind: ServiceAccount, name: dagster}]
