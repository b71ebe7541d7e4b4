/** A reader of the documentation, who copies its commands to lab hosts. */
import { expect } from 'vitest';
import { agreeing } from '../../support/applications.js';
import { installCompose } from '../../support/compose-project.js';
import { LONG_WAIT_MS, waitFor } from '../../support/exec.js';
import { type LabHost, labPlace } from '../../support/lab.js';

export const SETTINGS = { DEFAULT_SIZE: '256M' };

/**
 * A boot script. Pages write to `/etc`, `/srv` and `/mnt`, which a lab host shares with this machine unless
 * it has its own. All hosts share `/mnt/nas`.
 */
export async function withOwnDirectories(): Promise<string> {
  const nas = `${(await labPlace()).dir}/nas`;
  return `
    mkdir -p /var/lib/own; cd /var/lib/own; mkdir -p upper work etc srv/shop mnt/nas ${nas}/backups
    mount -t overlay -o lowerdir=/etc,upperdir=$PWD/upper,workdir=$PWD/work etc etc
    mount --bind /etc/docker etc/docker; mount --bind ${nas} mnt/nas
    for name in etc srv mnt; do mount --rbind $name /$name; done; cd /`;
}

/** The script for Bash, with small sizes and the host's address. The test is root. */
function inLab(host: LabHost, script: string): string {
  const changed = script
    .replaceAll('sudo ', '')
    .replaceAll(/\b10\.0\.0\.1\b/g, host.address)
    .replaceAll(/\b(\d+)G\b/g, (_, size: string) => `${size}0M`)
    .replaceAll(/docker openebs project protect shop[^#;\n]*/g, (command) => `${agreeing(command)} `)
    .replaceAll(/project unprotect shop|snapshot rollback/g, '$& --yes');
  return `exec 2>&1; export DOCKER_CONFIG=/run/docker-config; cd /srv/shop\n${changed}`;
}

/**
 * Runs a script in the directory of the project `shop`, and returns its output. If a command fails or the
 * output does not match, the test fails but continues, so that one run shows all broken blocks.
 */
export async function follow(host: LabHost, script: string, shows = /^/, input = ''): Promise<string> {
  const quoted = inLab(host, script).replaceAll("'", String.raw`'\''`);
  const { code, stdout, stderr } = await host.shell(`bash -ec '${quoted}'`, {
    timeoutMs: LONG_WAIT_MS,
    input,
  });
  const transcript = `${host.name}# ${script.trim()}\n${stdout}${stderr}`;
  console.log(transcript);
  expect.soft(code, transcript).toBe(0);
  if (code === 0) expect.soft(stdout, transcript).toMatch(shows);
  return stdout;
}

/** Runs a script that ends with the dashboard, and fetches the page of its link on the same host. */
export async function followToDashboard(host: LabHost, script: string): Promise<string> {
  const command = host.spawn('bash', ['-ec', inLab(host, script)]);
  const [link] = await waitFor(
    'the dashboard prints its link',
    () => /^http:\S+#secret=\S+/m.exec(command.output()) ?? expect.fail(command.output()),
  );
  await follow(host, `curl -fsS '${link}'`, /<html/);
  await command.stop();
  return command.output();
}

/** Starts the project `shop` on plain Docker, with the order `tea` in its directory `data`. */
export async function startShop(host: LabHost): Promise<void> {
  await installCompose(host, '5.5.1');
  const file = { services: { web: { image: 'lab', volumes: ['./data:/data'] } } };
  const script = 'cat >compose.yaml; mkdir data; echo tea >data/orders; docker compose up -d';
  await follow(host, script, /Started/, JSON.stringify(file));
}

/** A command that runs the script in a container with the volume at /data. */
export const on = (volume: string, script: string): string =>
  `docker run --rm --network none -v ${volume}:/data lab sh -ec '${script}'`;
