import { expect, test } from "vitest";
import { applyPatch } from "./patch";
import type { PatchOperation } from "./objects";

test.each<[PatchOperation, unknown]>([
  [{ op: "add", path: "/Rows/0", value: 0 }, { Rows: [0, 1, 2] }],
  [{ op: "add", path: "/Rows/-", value: 3 }, { Rows: [1, 2, 3] }],
  [{ op: "replace", path: "/Rows/1", value: 5 }, { Rows: [1, 5] }],
  [{ op: "remove", path: "/Rows/0" }, { Rows: [2] }],
  [{ op: "remove", path: "/Rows" }, {}],
  [
    { op: "add", path: "/a~1b~01", value: 1 },
    { Rows: [1, 2], "a/b~1": 1 },
  ],
])("applies %j", (operation, expected) => {
  const document = { Rows: [1, 2] };
  expect(applyPatch(document, operation)).toEqual(expected);
  expect(document).toEqual({ Rows: [1, 2] });
});

test("a row that the patch does not touch keeps its identity", () => {
  const rows = [{ Name: "a" }, { Name: "b" }];
  const patched = applyPatch(rows, { op: "add", path: "/1/State", value: "down" }) as typeof rows;
  expect(patched).toEqual([{ Name: "a" }, { Name: "b", State: "down" }]);
  expect(patched[0]).toBe(rows[0]);
});
