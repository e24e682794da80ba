# Helm's documentation (topics/rbac) grants the default roles in a namespace: `edit`, or `admin` for a chart that has a Role.
apiVersion: v1
kind: ServiceAccount
metadata: {name: helm3}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: helm3}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: admin}
subjects: [{kind: ServiceAccount, name: helm3}]
