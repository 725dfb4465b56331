import { messageOf } from "../api/http";

export const toast = $state({ text: "", isError: false });
let timer: number | undefined;

export function notify(text: string) {
  Object.assign(toast, { text, isError: false });
  clearTimeout(timer);
  timer = window.setTimeout(() => (toast.text = ""), 4000);
}

/** An error stays until the user dismisses it. */
export function notifyError(error: unknown) {
  clearTimeout(timer);
  Object.assign(toast, { text: messageOf(error), isError: true });
}
