// Groups the findings of the cluster by their cause, and divides their messages into a title and details.
import type { Cluster, Finding, Grain } from '../api/types';

export interface Problem {
  cause: Finding;
  consequences: Finding[];
}

const OUTAGES = ['owner-down', 'node-down', 'node-locked'];
/** The reasons of conditions that the outage of another node explains. */
const MISSING_COPY = ['TooFewCopies', 'NoCopy', 'NoCopyCanRun'];

export function subjectsOf({ subjects }: Finding, kind: string): string[] {
  return subjects.filter((it) => it.startsWith(`${kind}/`)).map((it) => it.slice(kind.length + 1));
}

function follows(finding: Finding, outage: Finding, all: Grain[]): boolean {
  const [[node = ''], down] = [subjectsOf(outage, 'nodes'), subjectsOf(outage, 'grains')];
  const grains = subjectsOf(finding, 'grains');
  if (OUTAGES.includes(finding.code)) return subjectsOf(finding, 'nodes').includes(node);
  if (finding.since && outage.since && Date.parse(finding.since) < Date.parse(outage.since)) return false;
  if (finding.code === 'quorum-at-risk') return true;
  if (finding.code === 'policy-not-met') {
    return all.filter((it) => grains.includes(it.metadata.name)).every(({ status: { copies, conditions } }) =>
      copies.some((it) => !it.reachable) || conditions.some((it) => MISSING_COPY.includes(it.reason)));
  }
  const namesNode = /^(backup|target|sync)/.test(finding.code) && finding.message.includes(`node ${node} `);
  return namesNode || (grains.length > 0 && grains.every((it) => down.includes(it)));
}

/** Returns the problems in the order of the API, which has the most important one first. */
export function problemsOf({ findings = [] }: Cluster, all: Grain[]): Problem[] {
  const reasons = findings.filter((it) => it.severity !== 'info');
  const outages = reasons.filter((it) => OUTAGES.includes(it.code));
  const causes = reasons.map((it) => outages.find((outage) => outage === it || follows(it, outage, all)) ?? it);
  return [...new Set(causes)].map((cause) =>
    ({ cause, consequences: reasons.filter((it, at) => it !== cause && causes[at] === cause) }));
}

/** The message about a backup has the output of another program after a colon, and can end with advice. */
export function partsOf({ code, message, hint }: Finding): { title: string; advice?: string; output?: string } {
  if (code === 'owner-down') return { title: message.replace(/; \d+ \w+ (is|are|may be) down with it.*/s, '') };
  const [, title, output, advice] = /^(.*?): (.*?)(?:; hint: (.*))?$/s.exec(message) ?? [];
  if (!title || !/^(backups?-(failing|incomplete)|target-(failing|damaged)|restore-test)/.test(code)) {
    return { title: message.replace(` (\`${hint ?? ''}\`)`, '') };
  }
  return { title: title.replace(/^target \S+$/, '$& fails'), advice, output };
}
