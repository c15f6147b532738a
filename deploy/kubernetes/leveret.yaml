# A single node with a persistent volume. Before you apply this file, push the image to a registry
# that your cluster can pull from, and create the Secret:
#
#   kubectl create secret generic leveret --from-literal=username=leveret \
#     --from-literal=password="$(openssl rand -hex 16)"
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
    - {name: metrics, port: 15692}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: leveret
spec:
  serviceName: leveret
  replicas: 1 # further replicas would be independent brokers; use cluster.yaml for a cluster
  selector:
    matchLabels: {app: leveret}
  template:
    metadata:
      labels: {app: leveret}
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: leveret
          image: leveret
          env:
            - name: RABBITMQ_DEFAULT_USER
              valueFrom: {secretKeyRef: {name: leveret, key: username}}
            - name: RABBITMQ_DEFAULT_PASS
              valueFrom: {secretKeyRef: {name: leveret, key: password}}
            - name: RABBITMQ_ENABLED_PLUGINS
              value: rabbitmq_stream
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS # directs stream clients to the Service
              value: -rabbitmq_stream advertised_host leveret.$(POD_NAMESPACE)
          ports:
            - {name: amqp, containerPort: 5672}
            - {name: stream, containerPort: 5552}
            - {name: management, containerPort: 15672}
            - {name: metrics, containerPort: 15692}
          startupProbe: # recovering a large backlog can take minutes
            tcpSocket: {port: amqp}
            periodSeconds: 2
            failureThreshold: 300
          readinessProbe:
            tcpSocket: {port: amqp}
          livenessProbe:
            exec: {command: [rabbitmq-diagnostics, -q, ping]}
            periodSeconds: 30
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            # By default, publishers are blocked at 40% of this limit (60% at compatibility level 4.3).
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rabbitmq}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
