// Schedules, autoscaling, and the other settings in the labels of a service.

import { call } from "../api/http";
import { AUTOSCALE_LABEL } from "../api/objects";
import type { ServiceRow } from "../api/schema";
import type { Action, Field } from "./action.svelte";
import { command, updateSpec } from "./edit";
import { inspect } from "./services";

/** By the name of the label. An empty value removes it. */
type Settings = Record<string, Field & { flag: string }>;

/** The manager validates the values. */
async function editSettings(row: ServiceRow, subject: string, effect: string, settings: Settings): Promise<Action> {
  const service = await inspect(row);
  const stored = service.Spec.Labels ?? {};
  const names = Object.keys(settings);
  return {
    title: `Change the ${subject} of ${row.Name}`,
    verb: "Update",
    fields: Object.fromEntries(names.map((name) => [name, { isOptional: true, ...settings[name], value: stored[name] }])),
    preview(values) {
      const changed = names.filter((name) => values[name] !== (stored[name] ?? ""));
      const labels = Object.entries({ ...stored, ...values }).filter(([name, value]) => value || !names.includes(name));
      const options = changed.map((name) => (values[name] ? `--${settings[name].flag}=${values[name]}` : `--label-rm=${name}`));
      return {
        changes: changed.map((name) => ({ name: settings[name].label, from: stored[name], to: values[name] || undefined })),
        effect,
        command: command("service update", options, row.Name),
        apply: () => updateSpec("service", service, (spec) => (spec.Labels = Object.fromEntries(labels))),
      };
    },
  };
}

export const changeSchedule = (row: ServiceRow) =>
  editSettings(row, "schedule", "The schedule counts from now. This starts no run.", {
    "swarm.schedule": { flag: "schedule", label: "Schedule", placeholder: "30 2 * * *", isOptional: false },
    "swarm.schedule.timezone": { flag: "timezone", label: "Time zone", placeholder: "UTC" },
    "swarm.schedule.overlap": { flag: "overlap", label: "Overlap", options: ["", "forbid", "replace", "allow"] },
    "swarm.schedule.timeout": { flag: "timeout", label: "Timeout", placeholder: "12h" },
    "swarm.schedule.catch-up": { flag: "catch-up", label: "Catch up within", placeholder: "1h" },
  });

export const changeAutoscaling = (row: ServiceRow) =>
  editSettings(row, "autoscaling", "With a policy, the load decides the count. No task restarts.", {
    [AUTOSCALE_LABEL]: { flag: "autoscale", label: "Policy", placeholder: "min=2,max=10,cpu=70%" },
    "swarm.autoscale.paused": { flag: "autoscale-paused", label: "Paused", options: ["", "true", "false"] },
  });

export const changePlacement = (row: ServiceRow) =>
  editSettings(
    row,
    "placement",
    "A task that breaks a new rule moves within the update policy. A sticky task waits for the node of its data.",
    {
      "swarm.volume.sticky": { flag: "sticky-volumes", label: "Sticky volumes", options: ["", "true", "false"] },
      "swarm.placement.with": { flag: "placement-with", label: "Only with the services", placeholder: "cache" },
      "swarm.placement.never-with": { flag: "placement-never-with", label: "Never with the services", placeholder: "db,search" },
    },
  );

const JOB_EFFECTS = {
  Run: "This starts one run now. The schedule stays as it is.",
  Suspend: "The schedule starts no run until the job is resumed. An active run continues.",
  Resume: "The schedule counts from now. It catches up on no run.",
};

export function controlJob(row: ServiceRow, verb: keyof typeof JOB_EFFECTS): Action {
  return {
    title: `${verb} ${row.Name}`,
    verb,
    preview: () => ({
      effect: JOB_EFFECTS[verb],
      command: command(`service ${verb.toLowerCase()}`, row.Name),
      apply: () => call("post", `/swarm/services/{id}/${verb.toLowerCase() as Lowercase<typeof verb>}`, { id: row.ID }),
    }),
  };
}
