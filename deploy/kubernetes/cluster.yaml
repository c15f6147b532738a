# A three-node cluster. Before you apply this file, push the image to a registry that your cluster can
# pull from, and create the Secret:
#
#   kubectl create secret generic leveret --from-literal=username=leveret \
#     --from-literal=password="$(openssl rand -hex 16)" --from-literal=cookie="$(openssl rand -hex 32)"
apiVersion: v1
kind: ConfigMap
metadata:
  name: leveret
data:
  rabbitmq.conf: |
    # Each pod derives the names of its peers from its own name, without the Kubernetes API.
    cluster_formation.peer_discovery_backend = k8s
    cluster_formation.target_cluster_size_hint = 3
    # Stream clients find the pods by their DNS names. For clients outside Kubernetes, set
    # stream.advertised_host to the name of a load balancer.
    enabled_plugins = rabbitmq_stream
---
# Clients connect to this Service, which selects only pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: leveret
  labels: {app: leveret}
spec:
  selector: {app: leveret}
  ports:
    - {name: amqp, port: 5672}
    - {name: stream, port: 5552}
    - {name: management, port: 15672}
---
# The headless Service gives each pod its DNS name. The nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: leveret-nodes
  labels: {app: leveret}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: leveret}
  ports:
    - {name: clustering, port: 25672}
    - {name: metrics, port: 15692}
---
# Three nodes keep their majority without one node, but not without two.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: leveret
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: leveret}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: leveret
spec:
  serviceName: leveret-nodes
  replicas: 3
  podManagementPolicy: Parallel # no pod is ready until a second pod runs
  selector:
    matchLabels: {app: leveret}
  template:
    metadata:
      labels: {app: leveret}
    spec:
      terminationGracePeriodSeconds: 330 # the timeouts of the pre-stop hook, and 30 s to shut down
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity: # "preferred" lets the pods run on a cluster of fewer than three machines
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: leveret}
      topologySpreadConstraints: # use DoNotSchedule to insist on an even spread across zones
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: leveret}
      containers:
        - name: leveret
          image: leveret
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RABBITMQ_NODENAME
              value: rabbit@$(POD_NAME).leveret-nodes.$(POD_NAMESPACE)
            - name: RABBITMQ_ERLANG_COOKIE
              valueFrom: {secretKeyRef: {name: leveret, key: cookie}}
            - name: RABBITMQ_DEFAULT_USER
              valueFrom: {secretKeyRef: {name: leveret, key: username}}
            - name: RABBITMQ_DEFAULT_PASS
              valueFrom: {secretKeyRef: {name: leveret, key: password}}
          ports:
            - {name: amqp, containerPort: 5672}
            - {name: stream, containerPort: 5552}
            - {name: management, containerPort: 15672}
            - {name: metrics, containerPort: 15692}
            - {name: clustering, containerPort: 25672}
          # ping also succeeds while a node waits for its peers, so a missing majority restarts no pod.
          startupProbe: # recovering a large backlog can take minutes
            exec: {command: [rabbitmq-diagnostics, -q, ping]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 300
          livenessProbe:
            exec: {command: [rabbitmq-diagnostics, -q, ping]}
            periodSeconds: 30
            timeoutSeconds: 10
          readinessProbe: # fails in maintenance mode, without a majority and on a stalled disk
            httpGet: {port: management, path: /api/health/checks/ready-to-serve-clients}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            preStop: # wait until the other nodes have a quorum, then hand over the queue leaders
              exec:
                command:
                  - sh
                  - -c
                  - >-
                    rabbitmq-upgrade await_online_quorum_plus_one -t 120 &&
                    rabbitmq-upgrade await_online_synchronized_mirror -t 120;
                    rabbitmq-upgrade drain -t 60
          resources:
            requests: {cpu: 100m, memory: 1Gi}
            # By default, publishers are blocked at 40% of this limit (60% at compatibility level 4.3).
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rabbitmq}
            - {name: config, mountPath: /etc/rabbitmq/rabbitmq.conf, subPath: rabbitmq.conf}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: leveret}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
