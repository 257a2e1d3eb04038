# A three-node cluster:
#
#   kubectl create secret generic dunlin-cluster --from-literal=secret="$(openssl rand -base64 32)"
#   kubectl apply -f deploy/kubernetes/dunlin.yaml
#
# Nodes with different secrets, or with and without one, cannot communicate, so a rolling update cannot add or change
# the secret. First run "kubectl scale statefulset dunlin --replicas 0" and wait for the pods to stop. If you use a
# cluster key file, delete DUNLIN_CLUSTER_SECRET below.
#
# Clients inside the Kubernetes cluster connect to dunlin:1883. See docs/operations/kubernetes.md to add authentication.
apiVersion: v1
kind: Service
metadata:
  name: dunlin
  labels: {app.kubernetes.io/name: dunlin}
spec:
  selector: {app.kubernetes.io/name: dunlin}
  ports:
    - {name: mqtt, port: 1883}
    - {name: mqtt-websocket, port: 8083}
---
# Headless service for discovery. Nodes must find each other before they become ready.
apiVersion: v1
kind: Service
metadata:
  name: dunlin-nodes
  labels: {app.kubernetes.io/name: dunlin}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: dunlin}
  ports:
    - {name: gossip-tcp, port: 7946}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: link, port: 7947}
    - {name: metrics, port: 7948}
---
# Evict one pod at a time, so that its sessions can migrate to another node.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dunlin
  labels: {app.kubernetes.io/name: dunlin}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: dunlin}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dunlin
  labels: {app.kubernetes.io/name: dunlin}
spec:
  serviceName: dunlin-nodes
  replicas: 3
  # After a full shutdown, start all pods together so that none has to wait for another.
  podManagementPolicy: Parallel
  # A pod becomes ready before its replica is in sync. A rollout waits this long before it stops the next one.
  minReadySeconds: 60
  selector:
    matchLabels: {app.kubernetes.io/name: dunlin}
  template:
    metadata:
      labels: {app.kubernetes.io/name: dunlin}
    spec:
      # Allows time for a graceful shutdown. If you raise DUNLIN_DRAIN_TIME or DUNLIN_DRAIN_NOTICE, raise this by the
      # same amount.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: dunlin}
      containers:
        - name: node
          image: dunlin:0.8.0
          env:
            - {name: DUNLIN_JOIN, value: dunlin-nodes}
            # Encrypts and authenticates traffic between nodes. Pods do not start until this Secret exists.
            - name: DUNLIN_CLUSTER_SECRET
              valueFrom:
                secretKeyRef: {name: dunlin-cluster, key: secret}
            # A stopping pod accepts clients until its readiness probe has failed and it has left the service.
            - {name: DUNLIN_DRAIN_NOTICE, value: "15"}
            # Uncomment to require a login from MQTT clients, and then create a role and a user:
            #   kubectl exec dunlin-0 -- dunlin role set plant --read 'plant/#' --write 'plant/#'
            #   kubectl exec -it dunlin-0 -- dunlin user add alice --role plant
            # - {name: DUNLIN_USERS, value: "true"}
            # Replicate sessions to one other node for failover.
            - {name: DUNLIN_REPLICAS, value: "1"}
          ports:
            - {name: mqtt, containerPort: 1883}
            - {name: mqtt-websocket, containerPort: 8083}
            - {name: gossip-tcp, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: link, containerPort: 7947}
            - {name: metrics, containerPort: 7948}
          # Allow five minutes to load a large data directory.
          startupProbe:
            httpGet: {path: /startupz, port: metrics}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/dunlin}
            # Holds the control socket: kubectl exec dunlin-0 -- dunlin members
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # Holds this node's queues and retained messages, and a replica of another node's.
          requests: {storage: 10Gi}
