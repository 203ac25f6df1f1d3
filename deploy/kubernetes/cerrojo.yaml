# Three servers on a store that all pods reach, such as PostgreSQL. Needs Kubernetes 1.30.
# Build deploy/docker/Dockerfile. Load the image into each node, or push it to your registry and change `image` below.
# Make the four files of docs/server/operations.md#deployment. Then:
#
#   kubectl create secret generic cerrojo-store --from-file=store.url
#   kubectl create secret generic cerrojo-clients --from-file=clients.toml
#   kubectl create secret tls cerrojo-tls --cert=tls.crt --key=tls.key
#   kubectl apply -f deploy/kubernetes/cerrojo.yaml
#
# Clients use https://cerrojo.NAMESPACE.svc:7420, so the certificate must have that name.
# If the store has a private certificate authority, add its file to the Secret cerrojo-store. It appears in /etc/cerrojo/store/.
# A changed Secret applies without a restart, once the kubelet has updated its files. A rolling update loses no lock.
# The tests check this file against the schemas of Kubernetes 1.30 and 1.37, but run no cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: cerrojo
spec:
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: cerrojo
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: cerrojo
    spec:
      automountServiceAccountToken: false
      # The Service would otherwise set variables that start with CERROJO_.
      enableServiceLinks: false
      # 5 s of preStop, and at most 15 s for the server.
      terminationGracePeriodSeconds: 25
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: cerrojo
      containers:
        - name: cerrojo
          # Your build of deploy/docker/Dockerfile.
          image: localhost/cerrojo:0.2.0
          args:
            - --json
            - serve
            - --listen=0.0.0.0:7420
            - --store-file=/etc/cerrojo/store/store.url
            - --tokens=/etc/cerrojo/clients/clients.toml
            - --tls-cert=/etc/cerrojo/tls/tls.crt
            - --tls-key=/etc/cerrojo/tls/tls.key
          ports:
            - name: https
              containerPort: 7420
          # The server listens only after it has connected to its store.
          startupProbe:
            httpGet: { scheme: HTTPS, port: https, path: /healthz }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 60
          # Not /readyz: a restart does not fix a store that is down.
          livenessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /healthz }
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /readyz }
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # The Service stops sending new connections before the server refuses them.
            preStop:
              sleep:
                seconds: 5
          # No CPU limit: a throttled server renews late.
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # No subPath: such a file would not change with its Secret.
          volumeMounts:
            - { name: store, mountPath: /etc/cerrojo/store, readOnly: true }
            - { name: clients, mountPath: /etc/cerrojo/clients, readOnly: true }
            - { name: tls, mountPath: /etc/cerrojo/tls, readOnly: true }
      # The mode 288 is 0440.
      volumes:
        - name: store
          secret: { secretName: cerrojo-store, defaultMode: 288 }
        - name: clients
          secret: { secretName: cerrojo-clients, defaultMode: 288 }
        - name: tls
          secret: { secretName: cerrojo-tls, defaultMode: 288 }
---
apiVersion: v1
kind: Service
metadata:
  name: cerrojo
spec:
  selector:
    app.kubernetes.io/name: cerrojo
  ports:
    - name: https
      port: 7420
      targetPort: https
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: cerrojo
spec:
  maxUnavailable: 1
  # While the store is down no pod is ready. That must not block the drain of a node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: cerrojo
