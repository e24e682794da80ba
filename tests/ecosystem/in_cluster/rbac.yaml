# What the Kubernetes documentation's RBAC examples grant for reading Pods and their logs, and for writing Jobs.
apiVersion: v1
kind: ServiceAccount
metadata: {name: in-cluster}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: in-cluster}
rules:
  - {apiGroups: [""], resources: [pods, pods/log], verbs: [get, list]}
  - {apiGroups: [batch], resources: [jobs], verbs: [get, list, watch, create, update, patch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: in-cluster}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: in-cluster}
subjects: [{kind: ServiceAccount, name: in-cluster}]
