// Lists the screens. To add one, add a row here and a component in `pages/`.

import Archive from "@lucide/svelte/icons/archive";
import Bell from "@lucide/svelte/icons/bell";
import Box from "@lucide/svelte/icons/box";
import Database from "@lucide/svelte/icons/database";
import FileText from "@lucide/svelte/icons/file-text";
import Gauge from "@lucide/svelte/icons/gauge";
import Globe from "@lucide/svelte/icons/globe";
import KeyRound from "@lucide/svelte/icons/key-round";
import Layers from "@lucide/svelte/icons/layers";
import LayoutGrid from "@lucide/svelte/icons/layout-grid";
import LogIn from "@lucide/svelte/icons/log-in";
import Network from "@lucide/svelte/icons/network";
import Package from "@lucide/svelte/icons/package";
import ScrollText from "@lucide/svelte/icons/scroll-text";
import Server from "@lucide/svelte/icons/server";
import Users from "@lucide/svelte/icons/users";
import type { Component } from "svelte";
import type { Right } from "../api/objects";
import Overview from "../pages/Overview.svelte";

type PageLoader = () => Promise<{ default: Component }>;

interface Section {
  path: string;
  title: string;
  icon: Component;
  /** Starts a group in the navigation. */
  group?: string;
  right?: Right;
  page: PageLoader;
}

export const SECTIONS: Section[] = [
  { path: "", title: "Overview", icon: Gauge, page: async () => ({ default: Overview }) },
  { path: "map", title: "Cluster map", icon: LayoutGrid, page: () => import("../pages/ClusterMap.svelte") },
  { path: "alerts", title: "Alerts", icon: Bell, right: "cluster", page: () => import("../pages/Alerts.svelte") },
  { path: "stacks", title: "Stacks", icon: Layers, group: "Workloads", page: () => import("../pages/Stacks.svelte") },
  { path: "services", title: "Services", icon: Box, page: () => import("../pages/Services.svelte") },
  { path: "routes", title: "Routes", icon: Globe, page: () => import("../pages/Routes.svelte") },
  { path: "nodes", title: "Nodes", icon: Server, group: "Resources", page: () => import("../pages/Nodes.svelte") },
  { path: "networks", title: "Networks", icon: Network, page: () => import("../pages/Networks.svelte") },
  { path: "volumes", title: "Volumes", icon: Database, page: () => import("../pages/Volumes.svelte") },
  { path: "backups", title: "Backups", icon: Archive, page: () => import("../pages/Backups.svelte") },
  { path: "secrets", title: "Secrets", icon: KeyRound, page: () => import("../pages/Payloads.svelte") },
  { path: "configs", title: "Configs", icon: FileText, page: () => import("../pages/Payloads.svelte") },
  { path: "registries", title: "Registries", icon: Package, page: () => import("../pages/Registries.svelte") },
  { path: "users", title: "Users", icon: Users, group: "Access", right: "users", page: () => import("../pages/Users.svelte") },
  { path: "sso", title: "Single sign-on", icon: LogIn, right: "users", page: () => import("../pages/SingleSignOn.svelte") },
  { path: "audit", title: "Audit log", icon: ScrollText, right: "audit", page: () => import("../pages/Audit.svelte") },
];

const OBJECT_PAGES = new Map<string, PageLoader>([
  ["stacks", () => import("../pages/Stack.svelte")],
  ["services", () => import("../pages/Service.svelte")],
  ["tasks", () => import("../pages/Task.svelte")],
  ["nodes", () => import("../pages/Node.svelte")],
  ["configs", () => import("../pages/Config.svelte")],
]);

const loadEditor: PageLoader = () => import("../pages/Editor.svelte");

export function findPage(section: string, id: string): PageLoader | undefined {
  if (section === "editor") return loadEditor;
  return id ? OBJECT_PAGES.get(section) : SECTIONS.find(({ path }) => path === section)?.page;
}
