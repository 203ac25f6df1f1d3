// Connects the controls, and starts the first listing.

/** @type {(id: string, action: () => void) => void} */
const onSubmit = (id, action) => byId(id).addEventListener("submit", (/** @type {Event} */ event) => { event.preventDefault(); action(); });
let typingTimer = 0;

onSubmit("login", signIn);
onSubmit("break-form", confirmBreak);
byId("search").addEventListener("input", () => { clearTimeout(typingTimer); typingTimer = setTimeout(search, TYPING_MS); });
onSubmit("search", () => { clearTimeout(typingTimer); search(); });
byId("by-name").addEventListener("click", () => sortBy("name"));
byId("by-age").addEventListener("click", () => sortBy(state.sort === "oldest" ? "newest" : "oldest"));
byId("next").addEventListener("click", () => state.next != null && turnTo([...state.afters, state.next]));
byId("previous").addEventListener("click", () => state.afters.length && turnTo(state.afters.slice(0, -1)));
byId("pause").addEventListener("click", togglePause);
byId("sign-out").addEventListener("click", () => askForBearer(""));
byId("break-form").addEventListener("change", showChoice);
byId("break-fold").addEventListener("click", () => toggleFold(byId("break-fold")));
byId("cancel").addEventListener("click", () => byId("break").close());
byId("break").addEventListener("close", refocusAfterDialog);
addEventListener("hashchange", () => { readAddress(); turnTo([]); });
document.addEventListener("visibilitychange", () => state.isPaused || refresh());
setInterval(tick, 1000);

state.bearer = withStorage((storage) => storage.getItem(BEARER_KEY)) ?? "";
readAddress();
watch();
