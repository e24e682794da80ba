# Computes 300 digits of pi in one Pod, with a spigot algorithm. Unlike pi.yaml, it needs only awk.
apiVersion: batch/v1
kind: Job
metadata:
  name: pi-awk
spec:
  backoffLimit: 4
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: pi
        image: busybox
        command:
        - awk
        - |
          BEGIN {
            for (i = 1; i <= 1050; i++) remainder[i] = 2000
            for (terms = 1050; terms > 0; terms -= 14) {
              sum = 0
              for (i = terms; i > 0; i--) {
                sum = sum * i + remainder[i] * 10000
                remainder[i] = sum % (2 * i - 1)
                sum = int(sum / (2 * i - 1))
              }
              digits = digits sprintf("%04d", carry + int(sum / 10000))
              carry = sum % 10000
            }
            print substr(digits, 1, 1) "." substr(digits, 2)
          }
