/**
 * Runs on a lab host, and delays the answers of servers (latency.ts). Arguments: a file with the
 * milliseconds, and each `address:port`.
 */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, watch } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';

const [setting = '', ...endpoints] = process.argv.slice(2);
let latencyMs = 0;
/** The rule of the firewall knows the proxy's own connections by their ports. */
let localPort = 20_000;

for (const endpoint of endpoints) {
  const [host = '', port = ''] = endpoint.split(':');
  const proxy = createServer({ noDelay: true }, (client) => {
    console.log(`to ${endpoint}`);
    const server = connect({ host, port: Number(port), localPort: localPort++, noDelay: true });
    client.on('error', () => server.destroy()).pipe(server);
    server
      .on('data', (bytes) => setTimeout(() => client.write(bytes), latencyMs))
      .on('end', () => setTimeout(() => client.end(), latencyMs))
      .on('error', () => client.destroy());
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  const own = String((proxy.address() as AddressInfo).port);
  const rule = `-t nat -I OUTPUT -p tcp --dport ${port} ! --sport 20000:20999 -j DNAT --to 127.0.0.1:${own}`;
  execFileSync('iptables', rule.split(' '));
}

function readSetting(): void {
  latencyMs = Number(readFileSync(setting, 'utf8'));
  console.log(`latency ${String(latencyMs)}`);
}

watch(setting, readSetting);
readSetting();
