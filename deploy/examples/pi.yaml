# Computes pi to 2,000 digits in one Pod, with up to four retries.
apiVersion: batch/v1
kind: Job
metadata:
  name: pi
spec:
  backoffLimit: 4
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: pi
        image: perl:5.36
        command: ["perl", "-Mbignum=bpi", "-wle", "print bpi(2000)"]
