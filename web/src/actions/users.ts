import { can, connection } from "../api/connection.svelte";
import { call } from "../api/http";
import type { Rights, User } from "../api/schema";
import type { Action, Field } from "./action.svelte";
import { command, flags } from "./edit";

const ROLES: Record<Rights["Role"], string> = {
  viewer: "A viewer sees objects, without environment values, configs and logs.",
  operator: "An operator reads logs, opens terminals, scales and restarts.",
  deployer: "A deployer changes services, secrets, configs and networks, within the grants of their stack.",
  admin: "An admin deploys, manages users and reads the audit log.",
};

const FORCE = "Restrict the stack anyway";

export function rightsFields(): Record<string, Field> {
  return {
    role: { label: "Role", value: "viewer", options: Object.keys(ROLES) },
    stacks: { label: "Stacks", placeholder: connection.session?.Rights.Cluster ? "shop, blog, or * for the whole cluster" : "shop, blog" },
    ...(can("cluster") && { conflict: { label: "If running services lack grants", value: "Refuse", options: ["Refuse", FORCE] } }),
  };
}

/** Reads the values of `rightsFields`. `words` are the equal flags. */
export function previewRights({ role, stacks, conflict }: Record<string, string>) {
  const force = conflict === FORCE;
  const Cluster = stacks === "*";
  const rights: Rights = {
    Role: role as Rights["Role"],
    Cluster,
    Stacks: Cluster ? [] : stacks.split(/[\s,]+/).filter(Boolean),
    Allow: [],
  };
  const warnings = [
    Cluster && role === "admin" && "An admin of the whole cluster equals root on every host.",
    !Cluster &&
      ["deployer", "admin"].includes(role) &&
      "These stacks become restricted. Their routes and their access to the hosts then need grants, also for running services.",
  ];

  const words = ["--role", role, Cluster ? "--cluster" : flags("--stack", ...rights.Stacks), force ? "--force" : []].flat();
  return { rights, force, words, effect: ROLES[rights.Role], warning: warnings.filter(Boolean).join(" ") };
}

export function createUser(): Action {
  return {
    title: "New user",
    verb: "Create",
    fields: { name: { label: "Name" }, ...rightsFields() },
    preview(values) {
      const { name } = values;
      const { rights, force, effect, warning, words } = previewRights(values);
      return {
        changes: [{ name: "User", to: name }],
        effect,
        warning,
        command: command("user create", name, words, "--token"),
        async apply() {
          const body = { Name: name, Rights: rights, Credential: { Kind: "token" } } as const;
          const { Token, Warnings } = await call("post", "/swarm/users/create", { body, query: { force } });
          return { Warnings, output: { label: "This token for the API is valid for up to 90 days, and is shown only once:", text: Token } };
        },
      };
    },
  };
}

export function createLoginLink({ Name }: User): Action {
  return {
    title: `Login link for ${Name}`,
    verb: "Create the link",
    preview: () => ({
      effect: `The link logs one browser in as ${Name}.`,
      command: command("ui --user", Name),
      async apply() {
        const { URLs } = await call("post", "/swarm/login-links", { body: { User: Name } });
        return { output: { label: "This link works once, within five minutes:", text: URLs[0] } };
      },
    }),
  };
}

export function resumeUser({ ID, Name }: User): Action {
  return {
    title: `Resume ${Name}`,
    verb: "Resume",
    preview: () => ({
      effect: "The credentials that a restore or a forced cluster has suspended work again.",
      warning: "The state may lack a later removal, rotation or change of rights of this user. Repeat that first.",
      command: command("user resume", Name),
      apply: () => call("post", "/swarm/users/{id}/resume", { id: ID }),
    }),
  };
}

export function removeUser({ ID, Name, SSO }: User): Action {
  return {
    title: `Remove ${Name}`,
    verb: "Remove",
    isDestructive: true,
    preview: () => ({
      changes: [{ name: "User", from: Name }],
      effect:
        "The credentials, sessions and open terminals of this user end at once, and so do the credentials that it has issued. Services stay." +
        (SSO ? " A new login works while the provider and a rule admit it." : ""),
      warning: Name === connection.session?.User ? "This is your own user." : "",
      command: command("user rm", Name),
      apply: () => call("delete", "/swarm/users/{id}", { id: ID }),
    }),
  };
}
