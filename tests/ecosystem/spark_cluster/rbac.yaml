# As in Spark's documentation (running-on-kubernetes, RBAC), but for one namespace. The account both submits and runs the driver.
apiVersion: v1
kind: ServiceAccount
metadata: {name: spark-cluster}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: spark-cluster}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{kind: ServiceAccount, name: spark-cluster}]
