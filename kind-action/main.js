const { spawnSync } = require("node:child_process");

process.exitCode = spawnSync("bash", [`${__dirname}/main.sh`], { stdio: "inherit" }).status ?? 1;
