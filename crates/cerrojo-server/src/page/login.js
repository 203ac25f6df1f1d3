// The bearer token.

/** Servers behind one proxy share an origin. */
const BEARER_KEY = `cerrojo bearer ${location.pathname}`;

/** Where the browser forbids storage, the bearer token lasts until a reload. @type {(use: (storage: Storage) => any) => any} */
function withStorage(use) {
  try { return use(sessionStorage); } catch { return null; }
}

/** @type {(bearer: string) => void} */
function setBearer(bearer) {
  state.bearer = bearer;
  withStorage((storage) => (bearer ? storage.setItem(BEARER_KEY, bearer) : storage.removeItem(BEARER_KEY)));
}

/** @type {(reason: string) => void} */
function askForBearer(reason) {
  state.watch.abort();
  state.scan?.stop();
  Object.assign(state, {afters: [], scan: null, stream: "connecting", isStale: false, isDelayed: false});
  setBearer("");
  byId("break").close();
  clearListing();
  showJobs([]);
  showInfo(null);
  showLiveness();
  for (const id of ["problem", "outcome", "found"]) fill(byId(id));
  byId("login").hidden = false;
  fill(byId("login-problem"), reason);
  byId("bearer").value = "";
  byId("bearer").focus();
}

function signIn() {
  const bare = (/** @type {string} */ text) => text.replace(/^[\s"'`‘’“”\u200b]+|[\s"'`‘’“”\u200b]+$/g, "");
  const bearer = bare(bare(byId("bearer").value).replace(/^(authorization:\s*)?bearer\s/i, ""));
  if (!/^[!-~]+$/.test(bearer)) return askForBearer("A bearer token has only ASCII letters, digits and punctuation.");
  setBearer(bearer);
  byId("bearer").value = "";
  byId("login").hidden = true;
  byId("locks").hidden = false;
  byId("title").focus();
  turnTo([]);
}
