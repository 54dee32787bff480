replicas: 1
password: ""
storage: 10Mi
backup: {schedule: "0 3 * * *"}
readers: {min: 2, max: 4}
