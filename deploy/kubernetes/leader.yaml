# Three pods, of which one runs your program `scheduler`. The lock is a Lease in their namespace.
# Build deploy/docker/Dockerfile. Its program is static, so this line adds it to any image of yours:
#
#   COPY --from=localhost/cerrojo:0.2.0 /usr/bin/cerrojo /usr/local/bin/cerrojo
#
# Change `image` and `args` below. Then:
#
#   kubectl apply -n NAMESPACE -f deploy/kubernetes/role.yaml -f deploy/kubernetes/leader.yaml
#   kubectl get -n NAMESPACE leases
#
# The tests apply this file to an API server, and run the container's command as a process. They run no kubelet.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: scheduler
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: scheduler
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: scheduler
    spec:
      serviceAccountName: cerrojo
      # After the kubelet's TERM, the pod leads until your program has ended; `--grace` does not limit that.
      # So allow its clean-up, and 5 s for the release. If the pod is killed before that, the next leader has to wait for the TTL.
      terminationGracePeriodSeconds: 30
      # With the container's own settings below, this meets the Pod Security level `restricted`.
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: scheduler
      containers:
        - name: scheduler
          image: localhost/scheduler:1
          # No shell before it: as the first process, cerrojo gets the kubelet's TERM and passes it on.
          command:
            - cerrojo
            - lead
            - scheduler
            # If the leader's node dies, the next one starts after this time. A shorter TTL outlasts less of an API server's outage.
            - --ttl=30s
            # If the lease cannot be kept, your program gets TERM, and KILL this much later. Set it to the length of its clean-up.
            - --grace=5s
            - --probes=0.0.0.0:7422
            - --
          args: [scheduler]
          env:
            - { name: CERROJO_STORE, value: "kubernetes://" }
          ports:
            - name: probes
              containerPort: 7422
          # Not /readyz: a restart does not fix an API server that is down.
          livenessProbe:
            httpGet: { port: probes, path: /healthz }
            periodSeconds: 10
            timeoutSeconds: 5
          # The leader is ready, and so is a standby that reaches the API server.
          # With /leader, a Service would send to the leader alone. But no new pod would become ready while the old leader runs,
          # so a rolling update would never end. For that, use the strategy `Recreate`.
          readinessProbe:
            httpGet: { port: probes, path: /readyz }
            periodSeconds: 5
            timeoutSeconds: 2
          # Add what your program needs. No CPU limit: a throttled leader renews late.
          resources:
            requests: { cpu: 50m, memory: 32Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
