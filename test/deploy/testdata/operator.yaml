# What a pod sees of the objects that RabbitMQ's cluster operator creates for a RabbitmqCluster named mq
# with one replica. Projected volumes are reduced to their sources, Secrets are not base64-encoded, and
# the init container does not sleep.
kind: ConfigMap
metadata: {name: mq-server-conf}
data:
  operatorDefaults.conf: |
    queue_master_locator = min-masters
    disk_free_limit.absolute = 2GB
    cluster_partition_handling = pause_minority
    cluster_formation.peer_discovery_backend = rabbit_peer_discovery_k8s
    cluster_formation.k8s.host = kubernetes.default
    cluster_formation.k8s.address_type = hostname
    cluster_formation.target_cluster_size_hint = 1
    cluster_name = mq
  userDefinedConfiguration.conf: |
    total_memory_available_override_value = 1717986919
---
kind: ConfigMap
metadata: {name: mq-plugins-conf}
data:
  enabled_plugins: "[rabbitmq_peer_discovery_k8s,rabbitmq_prometheus,rabbitmq_management]."
---
kind: ConfigMap # stands in for the downward API
metadata: {name: pod-info}
data: {skipPreStopChecks: ""}
---
kind: Secret
metadata: {name: mq-default-user}
data:
  default_user.conf: |
    default_user = app
    default_pass = secret
---
kind: Secret
metadata: {name: mq-erlang-cookie}
data: {.erlang.cookie: cookie}
---
kind: Service
metadata: {name: mq-nodes}
spec: {clusterIP: None, publishNotReadyAddresses: true}
---
kind: StatefulSet
metadata: {name: mq-server}
spec:
  serviceName: mq-nodes
  volumeClaimTemplates:
    - metadata: {name: persistence}
  template:
    spec:
      securityContext: {runAsUser: 999, fsGroup: 0}
      volumes:
        - {name: server-conf, configMap: {name: mq-server-conf}}
        - {name: plugins-conf, configMap: {name: mq-plugins-conf}}
        - {name: pod-info, configMap: {name: pod-info}}
        - {name: default-user, secret: {secretName: mq-default-user}}
        - {name: cookie-secret, secret: {secretName: mq-erlang-cookie}}
        - {name: home, emptyDir: {}}
        - {name: plugins, emptyDir: {}}
      initContainers:
        - securityContext: {readOnlyRootFilesystem: true}
          command:
            - sh
            - -c
            - >-
              cp /tmp/erlang-cookie-secret/.erlang.cookie /var/lib/rabbitmq/.erlang.cookie &&
              chmod 600 /var/lib/rabbitmq/.erlang.cookie ;
              cp /tmp/rabbitmq-plugins/enabled_plugins /operator/enabled_plugins ;
              echo '[default]' > /var/lib/rabbitmq/.rabbitmqadmin.conf &&
              sed -e 's/default_user/username/' -e 's/default_pass/password/' /tmp/default_user.conf
              >> /var/lib/rabbitmq/.rabbitmqadmin.conf &&
              chmod 600 /var/lib/rabbitmq/.rabbitmqadmin.conf
          volumeMounts:
            - {name: home, mountPath: /var/lib/rabbitmq/}
            - {name: persistence, mountPath: /var/lib/rabbitmq/mnesia/}
            - {name: plugins, mountPath: /operator}
            - {name: plugins-conf, mountPath: /tmp/rabbitmq-plugins/}
            - {name: cookie-secret, mountPath: /tmp/erlang-cookie-secret/}
            - {name: default-user, mountPath: /tmp/default_user.conf, subPath: default_user.conf}
      containers:
        - securityContext: {readOnlyRootFilesystem: true}
          env:
            - {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: MY_POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: K8S_SERVICE_NAME, value: mq-nodes}
            - {name: K8S_HOSTNAME_SUFFIX, value: .$(K8S_SERVICE_NAME).$(MY_POD_NAMESPACE)}
            - {name: RABBITMQ_ENABLED_PLUGINS_FILE, value: /operator/enabled_plugins}
            - {name: RABBITMQ_USE_LONGNAME, value: "true"}
            - {name: RABBITMQ_NODENAME, value: rabbit@$(MY_POD_NAME).$(K8S_SERVICE_NAME).$(MY_POD_NAMESPACE)}
            # Kubernetes adds these if the namespace has a Service named rabbitmq.
            - {name: RABBITMQ_PORT, value: "tcp://10.99.0.1:5672"}
            - {name: RABBITMQ_SERVICE_HOST, value: 10.99.0.1}
          ports:
            - {name: amqp, containerPort: 5672}
            - {name: management, containerPort: 15672}
          startupProbe:
            httpGet: {port: management, path: /api/health/checks/reached-target-cluster-size}
          readinessProbe:
            tcpSocket: {port: amqp}
          lifecycle:
            preStop:
              exec:
                command:
                  - /bin/bash
                  - -c
                  - >-
                    if [ ! -z "$(cat /etc/pod-info/skipPreStopChecks)" ]; then exit 0; fi;
                    rabbitmq-upgrade await_online_quorum_plus_one -t 604800 &&
                    rabbitmq-upgrade await_online_synchronized_mirror -t 604800 || true &&
                    rabbitmq-upgrade drain -t 604800
          volumeMounts:
            - {name: home, mountPath: /var/lib/rabbitmq/}
            - {name: persistence, mountPath: /var/lib/rabbitmq/mnesia/}
            - {name: plugins, mountPath: /operator}
            - {name: pod-info, mountPath: /etc/pod-info/}
            - {name: server-conf, mountPath: /etc/rabbitmq/conf.d/10-operatorDefaults.conf, subPath: operatorDefaults.conf}
            - {name: default-user, mountPath: /etc/rabbitmq/conf.d/11-default_user.conf, subPath: default_user.conf}
            - name: server-conf
              mountPath: /etc/rabbitmq/conf.d/90-userDefinedConfiguration.conf
              subPath: userDefinedConfiguration.conf
