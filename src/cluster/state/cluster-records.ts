/** The formats of the records with which hosts form a cluster. They are a part of `records` (records.ts). */
import { z } from 'zod';
import { codec } from './codec.js';

/** Allowed numbers of voting etcd members. */
export const voterCounts = [1, 3, 5] as const;

export type VoterCount = (typeof voterCounts)[number];

const etcdUrl = z.string().regex(/^https:\/\/(\[[0-9a-fA-F:.]+\]|[0-9.]+):\d{1,5}$/);
const number64 = z.string().regex(/^[0-9]{1,20}$/);

/**
 * trust: hosts also trust the new authority. issue: they use certificates of the new one. forget: they trust
 * only the new one.
 */
export const rotationSteps = ['trust', 'issue', 'forget'] as const;

export type RotationStep = (typeof rotationSteps)[number];
const rotationStep = z.enum(rotationSteps);

export const clusterRecords = {
  cluster: codec('cluster', {
    id: z.string(),
    createdAt: z.string(),
    /**
     * Each recovery adds one. If two etcds claim to be this cluster, the one with the higher number is valid.
     */
    incarnation: z.int().nonnegative().optional(),
    /** Random. If two hosts have recovered the cluster at once, only this tells their etcds apart. */
    recovery: z.string().optional(),
  }),
  formation: codec('formation', {
    /** Number of voters, if there are enough hosts. */
    voters: z.literal(voterCounts),
  }),
  peer: codec('peer', {
    node: z.string(),
    hostname: z.string(),
    peerUrl: etcdUrl,
    clientUrl: etcdUrl,
    /** ID of this host's etcd member, even if its data is lost; null: none. */
    member: number64.nullable(),
    /** The data of that member is lost or unusable. */
    lost: z.boolean(),
    /** Why that member cannot run; null or missing if the host knows no reason. */
    failure: z.object({ cause: z.string(), isDamaged: z.boolean() }).nullish(),
    /** The host is leaving the cluster: its member is removed first. */
    leaving: z.boolean(),
    /** Other hosts can use its Docker engine. */
    sharesEngine: z.boolean(),
  }),
  duty: codec('duty', {
    node: z.string(),
    member: number64,
    /** Name of the member in etcd. */
    name: z.string().regex(/^[a-z0-9-]{1,64}$/),
    /** All members at the time when this one was added: `name=URL,...` */
    initialCluster: z.string().max(4000),
    /** ID of the cluster in etcd. */
    clusterId: number64,
  }),
  manager: codec('manager', {
    node: z.string(),
    /** What this host is changing, or what it waits for; empty: nothing to change. */
    doing: z.string(),
  }),
  memberRestart: codec('member restart', { node: z.string(), hostname: z.string() }),
  joinToken: codec('join token', {
    id: z.string(),
    /** SHA-256 of the secret, hexadecimal. */
    secretSum: z.string(),
    /** RFC 3339. */
    createdAt: z.string(),
    expiresAt: z.string(),
    /** Number of hosts that have joined with this token. */
    joined: z.int().nonnegative(),
    /** Maximum for `joined`. */
    hosts: z.int().positive(),
    /**
     * SHA-256 of the `attempt` of each counted join, so that a retry is not counted again
     * (cluster/join/client.ts).
     */
    attempts: z.array(z.string()).optional(),
  }),
  teardown: codec('teardown', {
    id: z.string().min(1),
    cluster: z.string().min(1),
    /** Also delete the data. */
    purge: z.boolean(),
    /** Hosts that take part. */
    nodes: z.array(z.string()),
    /**
     * While this is false, no host acts on the record: the teardown can be canceled, and ends if the record's
     * lease expires.
     */
    decided: z.boolean(),
  }),
  finishedTeardown: codec('finished teardown', { node: z.string(), teardown: z.string() }),
  rotation: codec('rotation', {
    id: z.string().min(1),
    /** The step that all hosts take now. */
    step: rotationStep,
    /** Certificate of the new authority, PEM. */
    authority: z.string().min(1).max(20_000),
    privateKey: z.string().min(1).max(20_000),
    /** Host on which the rotation was started. */
    node: z.string(),
    /** RFC 3339. */
    startedAt: z.string(),
  }),
  rotationProgress: codec('rotation progress', {
    node: z.string(),
    /** The last step that this host has completed, and the ID of its rotation; null: none. */
    taken: z.object({ rotation: z.string(), step: rotationStep }).nullable(),
  }),
  pendingJoin: codec('pending join', { node: z.string(), hostname: z.string() }),
} as const;
