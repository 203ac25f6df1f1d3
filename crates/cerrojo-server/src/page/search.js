// The search and the pages.

/** @type {(afters: string[]) => void} */
function turnTo(afters) {
  Object.assign(state, {afters, next: null, isAsked: true});
  watch();
}

function search() {
  state.prefix = byId("prefix").value;
  const fragment = state.prefix ? `#${new URLSearchParams({prefix: state.prefix})}` : "";
  history.replaceState(null, "", location.href.split("#")[0] + fragment);
  turnTo([]);
}

function readAddress() {
  byId("prefix").value = new URLSearchParams(location.hash.slice(1)).get("prefix") ?? "";
  state.prefix = byId("prefix").value;
}
