// mesos-framework runs three tasks with a port each, and then tears itself down.
'use strict';
const { IncomingMessage } = require('http');
const { Scheduler, Mesos } = require('mesos-framework');

// The library expects one RecordIO record per `data` event, but Node.js 26 joins the HTTP chunks that arrive together.
const { emit } = IncomingMessage.prototype;
let pending = '';
IncomingMessage.prototype.emit = function (name, ...values) {
  if (name !== 'data' || !this.headers['mesos-stream-id']) return emit.call(this, name, ...values);
  pending += values[0];
  for (let header; (header = /^(\d+)\n/.exec(pending)); ) {
    const end = header[0].length + Number(header[1]);
    if (pending.length < end) break;
    emit.call(this, name, pending.slice(0, end));
    pending = pending.slice(end);
  }
  return true;
};

const { CommandInfo } = Mesos.getMesos();
const scheduler = new Scheduler({
  masterUrl: '127.0.0.1',
  port: 8080,
  frameworkName: 'npm',
  tasks: {
    sleeper: {
      priority: 1,
      instances: 3,
      commandInfo: new CommandInfo(null, null, true, 'exec sleep 100', null, null),
      resources: { cpus: 0.1, mem: 32, ports: 1, disk: 0 },
    },
  },
});
const running = new Set();
scheduler.on('update', ({ status }) => {
  if (status.state !== 'TASK_RUNNING') throw new Error(JSON.stringify(status));
  if (running.add(status.task_id.value).size === 3) scheduler.teardown();
});
scheduler.on('sent_teardown', () => process.exit(running.size === 3 ? 0 : 1));
scheduler.on('error', (error) => console.error(error));
scheduler.on('ready', () => scheduler.subscribe());
setTimeout(() => process.exit(1), 60000);
