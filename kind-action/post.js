const { spawnSync } = require("node:child_process");

process.exitCode = spawnSync("bash", [`${__dirname}/post.sh`], { stdio: "inherit" }).status ?? 1;
