# The service account `cerrojo`, with the rights that the store kubernetes:// needs in its own namespace.
#
#   kubectl apply -n NAMESPACE -f deploy/kubernetes/role.yaml
#
# Pods use it with `serviceAccountName: cerrojo`. If yours have an account already, add that to `subjects`.
# The rights cover every Lease of the namespace, also those of other programs. So do not apply this in kube-system.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: cerrojo
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: cerrojo
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: cerrojo
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: cerrojo
subjects:
  - kind: ServiceAccount
    name: cerrojo
