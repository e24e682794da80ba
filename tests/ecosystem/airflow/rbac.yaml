# The rules of the pod-launcher Role in Airflow's Helm chart (chart/templates/rbac/pod-launcher-role.yaml).
apiVersion: v1
kind: ServiceAccount
metadata: {name: airflow}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: airflow}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [create, list, get, patch, watch, delete]}
  - {apiGroups: [""], resources: [pods/log], verbs: [get]}
  - {apiGroups: [""], resources: [pods/exec], verbs: [create, get]}
  - {apiGroups: [""], resources: [events], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: airflow}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: airflow}
subjects: [{kind: ServiceAccount, name: airflow}]
