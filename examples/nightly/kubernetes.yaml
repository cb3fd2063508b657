# Four pods test one shard each: `kubectl apply -f kubernetes.yaml`. Kubernetes gives a pod its index, counted from 0,
# but not the count. When the Job has ended, run `ordeal nightly merge /stores/shard-*` in a pod with the same volume.
apiVersion: batch/v1
kind: Job
metadata:
  name: ordeal-nightly
spec:
  completionMode: Indexed
  completions: 4
  parallelism: 4
  # A shard that finds a bug exits with an error. It must not be repeated, or stop the other shards.
  backoffLimitPerIndex: 0
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: ordeal
          # An image of yours with ordeal, iptables, iproute2 and the system under test.
          image: your-image
          command: [sh, -c]
          args:
            - exec ordeal nightly --budget 5h --shard "$((JOB_COMPLETION_INDEX + 1))/4"
              --store "/stores/shard-$JOB_COMPLETION_INDEX"
          # Packet, power and disk faults need user namespaces and /dev/fuse. `ordeal doctor` shows what a pod lacks.
          resources:
            requests: { cpu: 4, memory: 4Gi }
          volumeMounts:
            - { name: stores, mountPath: /stores }
      volumes:
        - name: stores
          persistentVolumeClaim: { claimName: ordeal-stores } # ReadWriteMany
