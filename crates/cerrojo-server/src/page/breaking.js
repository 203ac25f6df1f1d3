// The dialog that breaks a lock.

/** Whom the dialog shows. Later holders of the same lock do not replace them. @type {?{kind: Kind, holders: Holder[]}} */
let toBreak = null;
/** @type {number | undefined} */
let placeBeforeDialog;
let outcomeTimer = 0;

const BREAK_WORDS = {
  only: {
    title: "Break this lock?", who: "Holder", legend: "Free the lock",
    done: "This is done already: the holder cannot renew.",
    atExpiry: "The holder cannot renew, and has to stop. The lock is free when it releases, or when its lease ends.",
    now: "The lock is free at once, while the holder may still work.",
    brokenNow: "Broken and free.", broken: "Broken. It is free when the lease ends.",
    gone: "Not broken. It has another holder now.",
  },
  member: {
    title: "Break this holder?", who: "Holder", legend: "Free its share",
    done: "This is done already: the holder cannot renew.",
    atExpiry: "The holder cannot renew, and has to stop. Its share is free when it releases, or when its lease ends. The others go on.",
    now: "Its share is free at once, while the holder may still work. The others go on.",
    brokenNow: "Broken. Its share is free.", broken: "Broken. Its share is free when the lease ends.",
    gone: "Not broken. That holder has gone.",
  },
  several: {
    title: "Break all these holders?", who: "Holders", legend: "Free their shares",
    done: "This is done already: they cannot renew.",
    atExpiry: "They cannot renew, and have to stop. Each share is free when its holder releases, or when its lease ends.",
    now: "Their shares are free at once, while they may still work.",
    brokenNow: "Broken. Their shares are free.", broken: "Broken. Their shares are free when the leases end.",
    gone: "Not broken. It has other holders now.",
  },
};

/** @type {(kind: Kind, holders: Holder[]) => void} */
function askToBreak(kind, holders) {
  const [holder] = holders, words = BREAK_WORDS[kind], isBroken = holders.every(({broken}) => broken);
  toBreak = {kind, holders};
  placeBeforeDialog = focusedPlace();
  fill(byId("break-title"), words.title);
  fill(byId("break-who"), words.who);
  fill(byId("break-legend"), words.legend);
  fill(byId("break-name"), lockName(holder.name));
  byId("break-fold").hidden = !byId("break-name").querySelector(".short");
  toggleFold(byId("break-fold"), false);
  const all = [shares(holders), element("div", "soft", "A holder that comes later is not broken.")];
  fill(byId("break-holder"), ...(kind === "several" ? all : holderLines(holder)));
  fill(byId("break-problem"));
  fill(byId("at-expiry-effect"), isBroken
    ? words.done
    : words.atExpiry + (holder.ends_in_ms == null ? " The store does not tell that end. A lock without an expiry stays held." : ""));
  fill(byId("now-effect"), words.now, state.info?.fenced
    ? " Only a fence protects the resource then."
    : " This store has no tokens, so nothing protects the resource then.");
  byId("at-expiry").disabled = isBroken;
  byId(isBroken ? "now" : "at-expiry").checked = true;
  byId("confirm").setAttribute("aria-disabled", false);
  showChoice();
  byId("break").showModal();
}

function showChoice() {
  fill(byId("confirm"), byId("now").checked ? "Break now" : "Break at expiry");
}

async function confirmBreak() {
  const shown = toBreak, isShown = () => toBreak === shown && byId("break").open;
  if (!shown || byId("confirm").getAttribute("aria-disabled") === "true") return;
  byId("confirm").setAttribute("aria-disabled", true);
  fill(byId("break-problem"));
  const {words, isSettled} = await breakHolders(shown.kind, shown.holders, byId("now").checked);
  if (isShown()) byId("confirm").setAttribute("aria-disabled", false);
  if (isShown() && !isSettled) return fill(byId("break-problem"), verbatim(words));
  if (isShown()) byId("break").close();
  fill(byId("outcome"), lockName(shown.holders[0].name), ": ", verbatim(words));
  clearTimeout(outcomeTimer);
  outcomeTimer = setTimeout(() => fill(byId("outcome")), OUTCOME_MS);
  refresh();
}

/** @type {(kind: Kind, holders: Holder[], now: boolean) => Promise<{words: string, isSettled: boolean}>} */
async function breakHolders(kind, holders, now) {
  const words = BREAK_WORDS[kind], outcomes = new Set();
  try {
    for (let at = 0; at < holders.length; at += BROKEN_MAX) outcomes.add(await sendBreak(holders.slice(at, at + BROKEN_MAX), now));
  } catch (error) {
    const {kind, message} = asProblem(error);
    const isUnknown = outcomes.has("broken") || ["unanswered", "indeterminate"].includes(kind);
    return {words: `${message} ${isUnknown ? "The lock may be broken. It is safe to try again." : "Nothing was broken."}`, isSettled: false};
  }
  if (outcomes.has("broken")) return {words: now ? words.brokenNow : words.broken, isSettled: true};
  return {words: outcomes.has("gone") ? words.gone : "It was free already.", isSettled: true};
}

/** @type {(holders: Holder[], now: boolean) => Promise<"broken" | "gone" | "free">} */
async function sendBreak(holders, now) {
  const body = JSON.stringify({name: holders[0].name, now, holders: holders.map(({owner}) => owner)});
  const headers = {"Content-Type": "application/json"};
  try {
    const answer = await send("v1/break", {}, {method: "POST", headers, body, signal: AbortSignal.timeout(ANSWER_MS_MAX)});
    return (await answer.json()).holder ? "broken" : "free";
  } catch (error) {
    if (asProblem(error).kind === "contended") return "gone";
    throw error;
  }
}

/** The browser gives the focus back to the row's button, unless that row has gone. */
function refocusAfterDialog() {
  const focused = document.activeElement;
  if (!byId("break").open && (focused === document.body || byId("break").contains(focused))) focusNear(placeBeforeDialog);
}
