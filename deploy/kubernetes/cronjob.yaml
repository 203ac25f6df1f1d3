# Runs your program `report` once in each hour, even if Kubernetes starts two pods. It may do so with any `concurrencyPolicy`.
# The lock and the record of the runs are Leases in the pod's namespace.
# Add cerrojo to your image as leader.yaml says, and change `image` and `args` below. Then:
#
#   kubectl apply -n NAMESPACE -f deploy/kubernetes/role.yaml -f deploy/kubernetes/cronjob.yaml
#   cerrojo --store kubernetes://NAMESPACE jobs
#
# The tests apply this file to an API server, and run the container's command as a process. They run no kubelet.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: report
spec:
  schedule: "0 * * * *"
  timeZone: Etc/UTC
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          serviceAccountName: cerrojo
          restartPolicy: Never
          # With the container's own settings below, this meets the Pod Security level `restricted`.
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: report
              image: localhost/report:1
              # No shell before it: as the first process, cerrojo gets the kubelet's TERM and passes it on.
              command:
                - cerrojo
                - run
                - report
                # The same as `schedule` and `timeZone`.
                - --once-at=0 * * * *
                - --zone=Etc/UTC
                # The same as `backoffLimit`. Without it, the pod that replaces a failed one would skip the job.
                - --retries=2
                # A pod that does not run the job ends as the job did. So Kubernetes shows no failed job as complete.
                - --wait=50m
                - --
              args: [report]
              env:
                - { name: CERROJO_STORE, value: "kubernetes://" }
              # Add what your program needs. No CPU limit: a throttled holder renews late.
              resources:
                requests: { cpu: 50m, memory: 32Mi }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
