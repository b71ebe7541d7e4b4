/** The frame of the page: its navigation, and the overview that all views share. */
import { render, type VNode } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import type { Overview } from '../messages.js';
import { Activity } from './activity.js';
import { ApplicationDetails } from './applications.js';
import { keepSecret, pathOf, storeSecret, useFromEvent, useIsOld, usePolled } from './client.js';
import { DialogHost } from './dialogs.js';
import { FirstScreen } from './first-screen.js';
import { HostDetails } from './hosts.js';
import { Now, type OverviewProps, WithCommands } from './parts.js';
import { ServiceTables } from './service-page.js';
import { Services } from './services.js';
import { VolumeDetails } from './volume-details.js';
import { Volumes } from './volumes.js';

const EVERY_MS = 2000;
/** An overview takes some seconds while etcd does not answer. */
const OUTDATED_MS = 20_000;

/** The parts of the address: `#/projects/shop/web1`. */
interface Address {
  readonly tab: string;
  readonly name: string;
  readonly host: string;
}

function addressOf(hash: string): Address {
  // Unlike decodeURIComponent, this does not throw for a damaged link.
  const decode = (part: string) => new URLSearchParams(`part=${part}`).get('part') ?? '';
  const [, tab = '', name = '', host = ''] = hash.split('/').map(decode);
  return { tab, name, host };
}

function App(): VNode {
  const hash = useFromEvent('hashchange', () => {
    keepSecret();
    return location.hash;
  });
  const address = addressOf(hash);
  const { value: overview, error, needsSecret } = usePolled<Overview>(pathOf('overview'), EVERY_MS);
  const isOld = useIsOld(overview, OUTDATED_MS);
  const trouble = error ?? (isOld ? 'Waiting for an answer from the plugin.' : undefined);
  const verdict = overview && trouble === undefined ? overview.verdict : 'State unknown';
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    document.title = `${verdict} · openebs`;
  }, [verdict]);
  // The link that had the focus is gone.
  useEffect(() => {
    if (address.name !== '') main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [hash]);
  if (needsSecret) return <SignIn error={error} />;
  return (
    <>
      <Header tab={address.tab} overview={overview} />
      <main ref={main} tabIndex={-1}>
        {trouble !== undefined && (
          <div class="notice bad" role="alert">
            <p>
              <WithCommands text={trouble} />
            </p>
            {overview && <p>What you see below is outdated.</p>}
          </div>
        )}
        {overview ? (
          <Now.Provider value={overview.nowMs}>
            <DialogHost key={hash} overview={overview}>
              <div class={trouble === undefined ? '' : 'outdated'}>
                <View {...address} overview={overview} isOutdated={trouble !== undefined} />
              </div>
            </DialogHost>
          </Now.Provider>
        ) : (
          trouble === undefined && <p class="muted">Loading…</p>
        )}
      </main>
    </>
  );
}

function SignIn({ error }: { error: string | undefined }): VNode {
  const submit = (event: Event & { currentTarget: HTMLFormElement }) => {
    event.preventDefault();
    storeSecret(new FormData(event.currentTarget).get('secret') as string);
    location.reload();
  };
  return (
    <main>
      <form class="card sign-in" onSubmit={submit}>
        <h1>openebs</h1>
        <p class="muted">{error}</p>
        <input
          type="password"
          name="secret"
          aria-label="Secret"
          placeholder="Secret, or the whole link"
          autocomplete="current-password"
          required
        />
        <button class="primary">Sign in</button>
      </form>
    </main>
  );
}

interface HeaderProps {
  readonly tab: string;
  readonly overview: Overview | undefined;
}

function Header({ tab, overview }: HeaderProps): VNode {
  const self = overview?.hosts.find(({ isSelf }) => isSelf);
  const pages = overview?.layout.pages.map(({ title }) => title) ?? [];
  const tabs = ['Volumes', ...pages, 'Services', 'Activity'];
  const current = tabs.find((title) => title.toLowerCase() === tab) ?? 'Overview';
  return (
    <header>
      <strong class="brand">openebs</strong>
      <nav>
        {['Overview', ...tabs].map((title) => (
          <a
            key={title}
            href={`#/${title.toLowerCase()}`}
            aria-current={title === current ? 'page' : undefined}
          >
            {title}
          </a>
        ))}
      </nav>
      {self && (
        <span class="origin muted">
          seen from {self.name} · {overview?.version}
        </span>
      )}
    </header>
  );
}

function View({
  tab,
  name,
  host,
  overview,
  isOutdated,
}: Address & OverviewProps & { isOutdated: boolean }): VNode {
  const page = overview.layout.pages.find(({ title }) => title.toLowerCase() === tab);
  if (page) return <ServiceTables page={page} overview={overview} />;
  switch (tab) {
    case 'projects':
    case 'containers':
      return (
        <ApplicationDetails
          subject={{ kind: tab === 'projects' ? 'project' : 'container', name, host }}
          overview={overview}
        />
      );
    case 'volumes':
      return name === '' ? (
        <Volumes overview={overview} />
      ) : (
        <VolumeDetails name={name} overview={overview} />
      );
    case 'hosts':
      return <HostDetails name={name} overview={overview} />;
    case 'services':
      return <Services />;
    case 'activity':
      return <Activity overview={overview} />;
    default:
      return <FirstScreen overview={overview} isOutdated={isOutdated} />;
  }
}

render(<App />, document.getElementById('app') ?? document.body);
