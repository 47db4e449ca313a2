# Workers and maintenance for the example shop. The secret "shop" holds DATABASE_URL and SECRET_KEY.
#
#     kubectl apply --filename example_project/deploy/kubernetes.yaml

apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop-worker
spec:
  replicas: 2
  selector:
    matchLabels:
      app: shop-worker
  template:
    metadata:
      labels:
        app: shop-worker
    spec:
      # PGJOBS["SHUTDOWN_TIMEOUT"] plus 15 seconds.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: worker
          image: shop
          # Not "command", which would replace the image's init.
          args: ["python", "example_project/manage.py", "pgjobs_worker", "--alive-file", "/tmp/alive"]
          envFrom:
            - secretRef:
                name: shop
          env:
            - name: DEBUG
              value: "false"
          # Checks a file's age. A probe that queried the database would restart all workers during an outage.
          livenessProbe:
            exec:
              command: ["sh", "-c", "test -n \"$(find /tmp/alive -mmin -1)\""]
            initialDelaySeconds: 30
            periodSeconds: 20
          resources:
            requests:
              cpu: 250m
              memory: 256Mi
            limits:
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
---
# When nodes are drained, evict only one worker at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop-worker
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: shop-worker
---
# One replica is the leader. If it crashes, the other takes over within 17 seconds.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop-maintenance
spec:
  replicas: 2
  selector:
    matchLabels:
      app: shop-maintenance
  template:
    metadata:
      labels:
        app: shop-maintenance
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: maintenance
          image: shop
          # Not "command", which would replace the image's init.
          args: ["python", "example_project/manage.py", "pgjobs_maintain", "--alive-file", "/tmp/alive"]
          envFrom:
            - secretRef:
                name: shop
          env:
            - name: DEBUG
              value: "false"
          livenessProbe:
            exec:
              command: ["sh", "-c", "test -n \"$(find /tmp/alive -mmin -1)\""]
            initialDelaySeconds: 30
            periodSeconds: 20
          resources:
            requests:
              cpu: 50m
              memory: 128Mi
            limits:
              memory: 256Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop-maintenance
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: shop-maintenance
