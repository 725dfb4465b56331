import { call } from "../api/http";
import type { SsoRule } from "../api/schema";
import type { Action } from "./action.svelte";
import { command, flags } from "./edit";
import { previewRights, rightsFields } from "./users";

export const describeConditions = ({ Spec }: SsoRule) => Spec.Conditions.map(({ Claim, Value }) => `${Claim}=${Value}`);

const MINUTE_NANOS = 60e9;

/** Returns 0 for an empty field, which the manager reads as omitted. */
function parseMinutes(text: string) {
  if (!/^([1-9]\d*)?$/.test(text)) throw new Error("Write the validity as a number of minutes.");
  return Number(text) * MINUTE_NANOS;
}

function describeOverwrite(name: string, ca: string) {
  const trust = ca ? "" : " Without a CA certificate, it loses a stored one.";
  return `The provider ${name} exists. It keeps its rules, and its scopes and validity unless you enter others.${trust}`;
}

export function addProvider(existing: string[]): Action {
  return {
    title: "New provider",
    verb: "Add",
    fields: {
      name: { label: "Name", placeholder: "company" },
      issuer: { label: "Issuer", placeholder: "https://id.example.com" },
      client: { label: "Client ID", placeholder: "empty for a CI system", isOptional: true },
      secret: { label: "Client secret", type: "password", isOptional: true },
      scopes: { label: "Scopes", placeholder: "openid profile email groups", isOptional: true },
      minutes: { label: "Validity of a login in minutes", placeholder: "480, and 15 for a job", isOptional: true },
      ca: { label: "CA certificate", type: "lines", placeholder: "for a private CA", isOptional: true },
    },
    preview({ name, issuer, client, secret, scopes, minutes, ca }) {
      const scopeList = scopes.split(/[\s,]+/).filter(Boolean);
      const Spec = { Issuer: issuer, ClientID: client, CACertificate: ca, Scope: scopeList.join(" "), Expiry: parseMinutes(minutes) };

      return {
        changes: [{ name: "Provider", to: name }],
        effect: `${client ? "People" : "CI jobs"} can log in once a rule admits them.`,
        warning: existing.includes(name) ? describeOverwrite(name, ca) : "",
        command: command(
          "sso add",
          name,
          issuer,
          client ? ["--client-id", client] : [],
          secret ? "--client-secret-stdin" : [],
          flags("--scope", scopeList.join(",")),
          minutes ? ["--expiry", `${minutes}m`] : [],
          ca ? ["--ca-file", "ca.pem"] : [],
        ),
        apply: () => call("post", "/swarm/sso/providers/{id}", { id: name, body: { Spec, ClientSecret: secret } }),
      };
    },
  };
}

export function resumeProvider(name: string): Action {
  return {
    title: `Resume ${name}`,
    verb: "Resume",
    preview: () => ({
      effect: "The rules of this provider admit logins again.",
      warning: "After a restore or a forced cluster, the state may lack the removal of a rule. Repeat that first.",
      command: command("sso resume", name),
      apply: () => call("post", "/swarm/sso/providers/{id}/resume", { id: name }),
    }),
  };
}

export function removeProvider(name: string): Action {
  return {
    title: `Remove ${name}`,
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      changes: [{ name: "Provider", from: name }],
      effect: "Its rules are removed, and all its logins end at once. Services stay.",
      command: command("sso rm", name),
      apply: () => call("delete", "/swarm/sso/providers/{id}", { id: name }),
    }),
  };
}

export function addRule(providers: string[]): Action {
  return {
    title: "New rule",
    verb: "Allow",
    fields: {
      provider: { label: "Provider", value: providers[0], options: providers },
      ...rightsFields(),
      conditions: { label: "Conditions, one per line", type: "lines", placeholder: "groups=platform" },
    },
    preview(values) {
      const lines = values.conditions.trim().split(/\s*\n\s*/);
      const Conditions = lines.map(parseCondition);
      const { rights, force, effect, warning, words } = previewRights(values);

      return {
        changes: [{ name: "Rule", to: lines.join(" and ") }],
        effect,
        warning,
        command: command("sso allow", values.provider, flags("--claim", ...lines), words),
        apply: () =>
          call("post", "/swarm/sso/providers/{id}/rules", { id: values.provider, query: { force }, body: { Conditions, Rights: rights } }),
      };
    },
  };
}

function parseCondition(line: string) {
  const parts = line.match(/^([^=]+)=(.+)$/);
  if (!parts) throw new Error("Write each condition as CLAIM=VALUE.");
  return { Claim: parts[1], Value: parts[2] };
}

export function removeRule(rule: SsoRule): Action {
  return {
    title: "Remove the rule",
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      changes: [{ name: "Rule", from: describeConditions(rule).join(" and ") }],
      effect: "The logins that have rights from this rule end at once.",
      command: command("sso revoke", rule.ID),
      apply: () => call("delete", "/swarm/sso/rules/{id}", { id: rule.ID }),
    }),
  };
}
