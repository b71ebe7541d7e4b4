import type { CodeList } from '../../lib/finding-codes.js';

declare module '../../lib/finding-codes.js' {
  interface CodeLists {
    readonly networks: typeof codes;
  }
}

export const codes = {
  'network-loses-packets': {
    means: 'a network loses packets between hosts',
    noCommand: 'correct the firewall or the MTU',
  },
  'network-disconnected': {
    means: 'a container has lost a network',
    noCommand: 'wait: the plugin connects it',
  },
} as const satisfies CodeList;
