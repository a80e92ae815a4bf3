# One job on one of two Pods:  kubectl apply --namespace jobs --filename gone-runner.yaml
# Replace the image by one that has gone-runner and your command.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: gone-runner
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: gone-runner
rules:
  # Runners need all but `list`. `status`, `send` and `step-down` need only `get`, and `list` needs `get` and `list`.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create]
  # Only this job's Lease can be changed. `kubectl get lease` shows the names for other ids.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [gone-nightly-2a3b62b53ddb9f16]
    verbs: [update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: gone-runner
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: gone-runner
subjects:
  - kind: ServiceAccount
    name: gone-runner
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: nightly
spec:
  replicas: 2
  selector:
    matchLabels: { app: nightly }
  template:
    metadata:
      labels: { app: nightly }
    spec:
      serviceAccountName: gone-runner
      # Longer than --stop-grace plus --drain-timeout, so that the runner can release the lease.
      terminationGracePeriodSeconds: 30
      containers:
        - name: nightly
          image: muster/gone-runner
          command: [gone-runner, run, --id, nightly, --lock, "kubernetes://", --, /usr/local/bin/nightly-job]
