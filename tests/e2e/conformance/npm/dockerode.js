// Reads the container shop-web-1 as Homepage does. The argument is the URL of the socket.
'use strict';

const assert = require('node:assert');
const Docker = require('dockerode');

async function main() {
  const docker = new Docker({ socketPath: new URL(process.argv[2]).pathname });
  const listed = await docker.listContainers({ all: true });
  assert(listed.some((container) => container.Names.includes('/shop-web-1')), JSON.stringify(listed));
  const web = docker.getContainer('shop-web-1');
  assert.strictEqual((await web.inspect()).State.Status, 'running');
  const stats = await web.stats({ stream: false });
  assert(stats.cpu_stats.system_cpu_usage > stats.precpu_stats.system_cpu_usage, JSON.stringify(stats));
  assert(stats.networks.eth0.rx_bytes > 0, JSON.stringify(stats));
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
