// Judges the cluster's health from its status, as distlock cluster status does.

/**
 * @typedef {{id: string, role: string, leader: boolean, healthy: boolean, appliedIndex: number, version: string, policy: string}} Member
 * @typedef {{name: string, variants: {members: string[], value: string}[]}} Difference name is a flag's, and a file has no value
 * @typedef {{nodeId: string, leader: string, members: Member[], settings?: {differences: Difference[]}}} Status
 * @typedef {{kind: string, label: string, problems: string[], isOutage?: boolean}} Verdict
 *   kind is a status color, and each problem is a sentence or two
 */

/** The flags of the files that decide who may call, apart from the policy. Other settings differ during any rolling restart that changes them. */
const accessFiles = ['tokens', 'issuers', 'tls-client-ca', 'tls-trust-domain'];

const and = new Intl.ListFormat('en');

/** @type {(members: Member[]) => string} */
const idsOf = members => and.format(members.map(m => m.id));

/** A member that does not respond reports nothing, so its empty fields must not be compared. @type {(member: Member) => boolean} */
export const responds = member => Boolean(member.version);

/** Returns how many log entries a member is behind the furthest one. @type {(status: Status, member: Member) => number} */
export const lagOf = (status, member) => Math.max(...status.members.map(m => m.appliedIndex)) - member.appliedIndex;

/** Returns why a member is unhealthy, or ''. @type {(status: Status, member: Member) => '' | 'down' | 'behind' | 'not serving'} */
export function faultOf(status, member) {
  if (member.healthy) return '';
  if (!responds(member)) return 'down';
  return lagOf(status, member) > 0 ? 'behind' : 'not serving';
}

/** @type {(status: Status) => string[]} */
function faults(status) {
  return ['down', 'behind', 'not serving'].flatMap(fault => {
    const members = status.members.filter(m => faultOf(status, m) === fault);
    if (!members.length) return [];
    return members.length > 1 ? `Members ${idsOf(members)} are ${fault}.` : `Member ${idsOf(members)} is ${fault}.`;
  });
}

/** @type {(status: Status) => string[]} */
function differences({ members, settings }) {
  const policies = new Set(members.filter(responds).map(m => m.policy)); // servers that compare no settings report these too
  const files = (settings?.differences ?? []).filter(d => accessFiles.includes(d.name)).map(d => `--${d.name}`);
  return [
    policies.size > 1 && 'The members have different policies. Deploy the same policy file to all of them.',
    files.length > 0 && `The members have different files for ${and.format(files)}. Deploy the current ones to all of them.`,
  ].filter(Boolean);
}

/** Warns if the healthy voters are a bare majority. @type {(status: Status) => string[]} */
function margin({ members }) {
  const voters = members.filter(m => m.role === 'voter'), healthy = voters.filter(m => m.healthy).length;
  const isBareMajority = healthy === (voters.length >> 1) + 1;
  return isBareMajority && healthy < voters.length ? ['One more failure can stop the cluster.'] : [];
}

/** A member that is cut off cannot tell whether the others have a leader. @type {(status: Status) => string[]} */
function noLeader({ nodeId, members }) {
  const silent = members.filter(m => !responds(m));
  if (!silent.length) return [`Member ${nodeId} sees no leader. No locks are granted until one is elected.`];
  return [`Member ${nodeId} sees no leader, and cannot reach ${idsOf(silent)}. Granting locks needs a majority of the voters.`];
}

/** @type {(poll: {status: ?Status, failure: ?import('./api.js').Failure}) => Verdict} */
export function verdictOf({ status, failure }) {
  if (failure?.denied) return { kind: 'free', label: 'unknown', problems: [`The cluster's health is unknown: ${failure.message}.`] };
  if (failure) {
    const advice = status?.members.length > 1 ? ' Open the console of another member.' : '';
    const server = status ? `Member ${status.nodeId}, which serves this console,` : 'The server';
    return { kind: 'lost', label: 'unreachable', problems: [`${server} is unreachable: ${failure.message}.${advice}`], isOutage: true };
  }
  if (!status) return { kind: 'free', label: 'checking', problems: [] };
  if (!status.leader) return { kind: 'lost', label: 'no leader', problems: noLeader(status), isOutage: true };
  const problems = [...faults(status), ...margin(status), ...differences(status)];
  return problems.length ? { kind: 'lost', label: 'degraded', problems } : { kind: 'held', label: 'cluster healthy', problems };
}
