# Optional: in an overloaded API server, renewals no longer wait behind the requests of other workloads.
# They get the priority level of the cluster's own leader elections. Those share it with you, so use this only for a few locks.
# It needs Kubernetes 1.29 and an administrator of the cluster. Change `namespace` below to that of role.yaml. Then:
#
#   kubectl apply -f deploy/kubernetes/flowschema.yaml
#
# A FlowSchema belongs to no namespace. For further accounts, add them to `subjects`.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: cerrojo
spec:
  priorityLevelConfiguration:
    name: leader-election
  # Before `service-accounts`, which has 9000.
  matchingPrecedence: 1000
  distinguisherMethod:
    type: ByUser
  rules:
    - subjects:
        - kind: ServiceAccount
          serviceAccount:
            name: cerrojo
            namespace: default
      resourceRules:
        - apiGroups: [coordination.k8s.io]
          resources: [leases]
          namespaces: ["*"]
          # No lock waits for a list or a deletion, and a list is expensive.
          verbs: [get, watch, create, update]
