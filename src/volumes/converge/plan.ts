/**
 * Puts the two plans of a volume in order on a host that both stores and uses it: storing/plan.ts and
 * using/plan.ts. A pure function of the requested state (the records, and who holds the volume here) and of
 * the observed state (files, containers, mounts).
 *
 * INVARIANTS
 * - Each plan uses fresh observations. It holds only steps that are possible now or after the steps before
 *   them; then converge.ts plans again. Nothing is remembered between two plans, so the plugin can be killed
 *   at any time.
 * - The target follows the attachment, and the device follows the target.
 * - The host releases its attachment only after its device is gone and the target admits nobody.
 */
import {
  type ObservedStorage,
  type StoringStep,
  planStoring,
  planReplicaGrowth,
  mayAdmit,
} from '../storing/plan.js';
import {
  type ObservedUse,
  type UsingStep,
  planUsing,
  planFileSystemGrowth,
  planMount,
} from '../using/plan.js';
import type { WantedVolume } from './wanted.js';

/** What this host observes of a volume, for both plans. */
export interface ObservedVolume extends ObservedStorage, ObservedUse {}

export type ConvergeStep = StoringStep | UsingStep;

/** These steps work only while the target matches the records. */
const NEEDS_TARGET: ReadonlySet<UsingStep> = new Set([
  'attachDevice',
  'formatIfBlank',
  'growBeforeMount',
  'mountFileSystem',
]);

/** Nobody can use the volume until these steps are done. */
const BEFORE_ANY_USE: ReadonlySet<StoringStep> = new Set([
  'acceptReplica',
  'replaceAttachment',
  'restoreReplica',
  'markReady',
]);

/**
 * The volume works without these steps. So they come last, and their failure does not fail the convergence.
 */
export const OPTIONAL_STEPS: ReadonlySet<ConvergeStep> = new Set([
  'growReplica',
  'growMounted',
  'removeFormerTarget',
  'sleepTarget',
]);

/** Returns the next steps. There are none if the volume is in its requested state. */
export function planSteps(wanted: WantedVolume, observed: ObservedVolume): ConvergeStep[] {
  const steps = planForUse(wanted, observed);
  if (wanted.volume.status !== 'ready' || steps.some((step) => !OPTIONAL_STEPS.has(step))) return steps;
  if (observed.hasFormerTarget === true) return ['removeFormerTarget'];
  const [growth] = [
    ...(wanted.isControlledHere ? planReplicaGrowth(observed) : []),
    ...planFileSystemGrowth(wanted, observed),
  ];
  return growth === undefined ? steps : [growth];
}

function planForUse(wanted: WantedVolume, observed: ObservedVolume): ConvergeStep[] {
  const using = planUsing(wanted, observed);
  const [next] = using;
  if (!wanted.isControlledHere || next === 'fenceDevice') return using;
  const isUnused = wanted.mounted ? !observed.device.present : wanted.attachment === null;
  const storing = planStoring(wanted.volume, observed, isUnused);
  if (storing.some((step) => BEFORE_ANY_USE.has(step))) return storing;
  if (next === undefined) return waitsToDetach(wanted, observed) ? [] : storing;
  if (!NEEDS_TARGET.has(next)) return wanted.isStoredHere ? withLocalSteps(next, wanted, observed) : using;
  // Sleep comes last, because it may fail, and the volume must work anyway.
  return storing.some((step) => step !== 'sleepTarget') ? storing : using;
}

/**
 * True if the device waits to be detached, because the engine stops or starts. The target must not change
 * meanwhile.
 */
function waitsToDetach({ volume, mounted, isUsedHere }: WantedVolume, { device }: ObservedVolume): boolean {
  return volume.status === 'ready' && !mounted && (isUsedHere || device.present);
}

/**
 * Adds the steps that belong to `next` on the host with the data. No other host can interfere with them, so
 * they share one plan.
 */
function withLocalSteps(next: UsingStep, wanted: WantedVolume, observed: ObservedVolume): ConvergeStep[] {
  const { volume } = wanted;
  if (volume.status !== 'ready') return [next];
  if (next === 'acquireAttachment' && isFreeForDirectUse(wanted, observed))
    return [next, 'updateTarget', 'attachDevice', ...planMount(volume)];
  if (next === 'unmountFileSystem' && isLastDirectUse(wanted, observed))
    return [next, 'detachDevice', 'releaseAttachment'];
  return next === 'releaseAttachment' && mayAdmit(observed) ? ['admitNobody', next] : [next];
}

function isFreeForDirectUse(
  { access, attachment }: WantedVolume,
  { target, device, mount }: ObservedVolume,
): boolean {
  return (
    access === 'direct' && attachment === null && !device.present && !mount && target.canRecreate === 'no'
  );
}

function isLastDirectUse(
  { access, mounted, isUsedHere }: WantedVolume,
  { target, device }: ObservedVolume,
): boolean {
  return access === 'direct' && !mounted && isUsedHere && device.present && target.released;
}
