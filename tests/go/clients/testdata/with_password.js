// An operator gives an application a user and a prefix, and the application works there; with Microsoft's etcd3.
const assert = require('node:assert/strict');
const { once } = require('node:events');
const { readFileSync } = require('node:fs');
const { Etcd3, EtcdAuthenticationFailedError, EtcdPermissionDeniedError, Range } = require('etcd3');

const [, port, authority] = process.argv.slice(2);
const connect = auth =>
  new Etcd3({ hosts: `https://localhost:${port}`, credentials: { rootCertificate: readFileSync(authority) }, auth });

async function main() {
  const operator = connect();
  for (const name of ['root', 'app']) {
    const user = await operator.user(name).create(`password of ${name}`);
    await user.addRole(await operator.role(name).create());
  }
  await operator.role('app').grant({ permission: 'Readwrite', range: Range.prefix('app/') });
  await operator.auth.authEnable();
  await assert.rejects(operator.get('app/mode').string(), /user name is empty/);

  const intruder = connect({ username: 'app', password: 'a guess' });
  await assert.rejects(intruder.get('app/mode').string(), EtcdAuthenticationFailedError);

  const app = connect({ username: 'app', password: 'password of app' });
  await assert.rejects(app.put('other').value('1').exec(), EtcdPermissionDeniedError);
  await app.put('app/mode').value('slow');
  await app.lock('app/job').do(() => app.if('app/mode', 'Value', '==', 'slow').then(app.put('app/mode').value('fast')).commit());

  const watcher = await app.watch().prefix('app/services/').create();
  const deleted = once(watcher, 'delete');
  const lease = app.lease(600);
  await lease.put('app/services/a').value('up');
  assert.equal((await lease.keepaliveOnce()).TTL, '600');
  assert.deepEqual(await app.getAll().prefix('app/').strings(), { 'app/mode': 'fast', 'app/services/a': 'up' });
  await lease.revoke();
  assert.equal((await deleted)[0].key.toString(), 'app/services/a');
  await watcher.cancel();

  for (const client of [operator, intruder, app]) client.close();
  console.log('done');
}

main();
