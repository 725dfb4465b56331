// The fragments `tree` need no `innerHTML`, which the content security policy forbids.
export default { compilerOptions: { runes: true, fragments: "tree" } };
