// A scheduler that speaks protobuf, through another library and with the schema of Mesos 0.28. That library
// rejects an event that lacks a required field.
'use strict';
const assert = require('assert');
const http = require('http');
// Other packages need another major version, with another API.
const protobuf = require('module').createRequire(require.resolve('mesos-framework'))('protobufjs');

const { Call, Event } = protobuf
  .loadProtoFile(require.resolve('mesos-framework/proto/0.28.2/scheduler.proto'))
  .build('mesos.scheduler');
const [TASK_FINISHED, TASK_FAILED, TASK_ERROR] = [2, 3, 7];
const headers = { 'Content-Type': 'application/x-protobuf', Accept: 'application/x-protobuf' };
const ended = {};
let frameworkId;
let hasLaunched = false;

function send(call, expected = 202) {
  return new Promise((resolve) => {
    const request = http.request(`${process.argv[2]}/api/v1/scheduler`, { method: 'POST', headers }, (response) => {
      assert.strictEqual(response.statusCode, expected);
      resolve(response);
    });
    request.end(Buffer.isBuffer(call) ? call : new Call({ framework_id: frameworkId, ...call }).toBuffer());
  });
}

async function handle({ subscribed, offers, update }) {
  if (subscribed) {
    frameworkId = subscribed.framework_id;
  }
  if (offers && !hasLaunched) {
    hasLaunched = true;
    const [offer] = offers.offers;
    const task = (name, cpus, value) => ({
      name,
      task_id: { value: name },
      agent_id: offer.agent_id,
      resources: [['cpus', cpus], ['mem', 32]].map(([kind, amount]) => ({ name: kind, type: 'SCALAR', scalar: { value: amount } })),
      command: { value, environment: { variables: [{ name: 'WORD', value: 'žluť' }] } },
    });
    const tasks = [task('good', 0.1, 'test $WORD = žluť'), task('bad', 0.1, 'false'), task('large', 999, 'true')];
    const operations = [{ type: 'LAUNCH', launch: { task_infos: tasks } }];
    await send({ type: 'ACCEPT', accept: { offer_ids: [offer.id], operations } });
  }
  if (update) {
    const { task_id, agent_id, uuid, state } = update.status;
    if (uuid) {
      await send({ type: 'ACKNOWLEDGE', acknowledge: { task_id, agent_id, uuid } });
    }
    if (state > 1) {
      ended[task_id.value] = state;
    }
    if (Object.keys(ended).length === 3) {
      await send({ type: 'TEARDOWN' });
    }
  }
}

async function main() {
  await send(Buffer.from([0x0a, 0x7f]), 400);
  const stream = await send({ type: 'SUBSCRIBE', subscribe: { framework_info: { name: 'protobuf', user: '' } } }, 200);
  assert.strictEqual(stream.headers['content-type'], 'application/x-protobuf');
  headers['Mesos-Stream-Id'] = stream.headers['mesos-stream-id'];
  let bytes = Buffer.alloc(0);
  for await (const chunk of stream) {
    bytes = Buffer.concat([bytes, chunk]);
    for (let start = bytes.indexOf('\n') + 1; start > 0; start = bytes.indexOf('\n') + 1) {
      const end = start + Number(bytes.subarray(0, start));
      if (end > bytes.length) {
        break;
      }
      await handle(Event.decode(bytes.subarray(start, end)));
      bytes = bytes.subarray(end);
    }
  }
  assert.deepStrictEqual(ended, { good: TASK_FINISHED, bad: TASK_FAILED, large: TASK_ERROR });
  process.exit(0);
}

main();
