apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: report
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [report], verbs: [get]}
  - {apiGroups: [{{ .Values.rule.group | quote }}], resources: [{{ .Values.rule.resource }}], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: report
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: report}
subjects:
  - {kind: ServiceAccount, name: report, namespace: {{ .Release.Namespace }}}
