package browser

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/chromedp/chromedp"
)

// This file has the user actions and assertions that the tests are written in.

// click clicks the button, link or tab with the given text.
func (p *page) click(text string) {
	p.t.Helper()
	p.clickElement(fmt.Sprintf("the button %q", text), fmt.Sprintf("button(scope, %q)", text))
}

// clickNear clicks the button with the given text in the row or section that contains nearby.
func (p *page) clickNear(nearby, text string) {
	p.t.Helper()
	p.clickElement(fmt.Sprintf("the button %q beside %q", text, nearby),
		fmt.Sprintf("buttonNear(%q, %q)", nearby, text))
}

// clickElement clicks the element that a JavaScript expression returns. If a late update moves the
// element away, the click is suppressed and repeated.
func (p *page) clickElement(what, element string) {
	p.t.Helper()
	for tries := 1; ; tries++ {
		at := await[[]float64](p, what, "prepareClick("+element+")")
		p.do(chromedp.MouseClickXY(at[0], at[1]))
		if await[string](p, what+" to be clicked", "clickLanded()") == "yes" {
			return
		}
		if p.t.Logf("%s moved before the click; retrying", what); tries == 20 {
			p.t.Fatalf("%s kept moving before the click\npage text: %.3000s", what, p.dump())
		}
	}
}

// fill replaces the value of the field with the given label. It inserts the text in one step, so
// that a focus change cannot interrupt it.
func (p *page) fill(label, value string) {
	p.t.Helper()
	await[bool](p, fmt.Sprintf("the field %q", label), fmt.Sprintf(`(e => {
		if (!e) return false
		if (e.type.startsWith("date")) return setValue(e, %[2]q)
		e.focus()
		e.select()
		document.execCommand(%[2]q ? "insertText" : "delete", false, %[2]q)
		return e.value === %[2]q
	})(field(%[1]q))`, label, value))
}

// selectOption selects an option of the field with the given label.
func (p *page) selectOption(label, option string) {
	p.t.Helper()
	await[bool](p, fmt.Sprintf("%q in the field %q", option, label), fmt.Sprintf(`(e => {
		const o = [...e?.options ?? []].find(o => o.text === %q)
		return !!o && setValue(e, o.value)
	})(field(%q))`, option, label))
}

// pressKeys sends keystrokes in order.
func (p *page) pressKeys(all ...string) {
	p.t.Helper()
	for _, key := range all {
		p.do(chromedp.KeyEvent(key))
	}
}

// see waits until text is visible anywhere on the page.
func (p *page) see(text string) {
	p.t.Helper()
	await[bool](p, fmt.Sprintf("the text %q", text), fmt.Sprintf("pageText().includes(%q)", text))
}

// seeNo waits until text is not visible on the page.
func (p *page) seeNo(text string) {
	p.t.Helper()
	await[bool](p, fmt.Sprintf("the text %q to disappear", text), fmt.Sprintf("!pageText().includes(%q)", text))
}

// seeAtField waits until a field's help or error message contains text.
func (p *page) seeAtField(label, text string) {
	p.t.Helper()
	await[bool](p, fmt.Sprintf("%q at the field %q", text, label),
		fmt.Sprintf(`(field(%q)?.getAttribute("aria-describedby") ?? "").split(" ")
			.some(id => document.getElementById(id)?.innerText.includes(%q))`, label, text))
}

// navigate changes the URL fragment, and waits until the old page is gone, because it can have the same buttons.
func (p *page) navigate(hash string) {
	p.t.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`{
		const url = location.href
		location.hash = %q
		window.oldPage = location.href !== url && document.querySelector("#main > .page")
		undefined
	}`, hash)))
	await[bool](p, "the old page to disappear", "!window.oldPage?.isConnected")
}

// hasButton reports whether a button with the given text is visible.
func (p *page) hasButton(text string) bool {
	p.t.Helper()
	return eval[bool](p, fmt.Sprintf("!!button(scope, %q)", text))
}

func (p *page) do(actions ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		p.t.Fatalf("%v\npage text: %.3000s", err, p.dump())
	}
}

// dump returns the page's text and its unexpected errors, for failure messages.
func (p *page) dump() string {
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	text, _ := chromedp.Run(ctx, chromedp.Evaluate[string]("(() => {"+finders+`return document.title + "\n" +
		pageText() })()`))
	return text + "\n" + strings.Join(p.unexpectedErrors(), "\n")
}

// await polls a JavaScript expression until it is truthy, and returns its value. An exception
// counts as false, because the element may not exist yet.
func await[T any](p *page, what, expression string) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	poll := chromedp.Poll[T]("(() => {"+finders+" try { return "+expression+" } catch { return null }})()",
		chromedp.WithPollingInterval(50*time.Millisecond), chromedp.WithPollingTimeout(waitTimeout))
	result, err := chromedp.Run(ctx, poll)
	// Retry if the page was reloaded during the poll.
	for err != nil && ctx.Err() == nil &&
		(strings.Contains(err.Error(), "navigated") || strings.Contains(err.Error(), "Cannot find context")) {
		result, err = chromedp.Run(ctx, poll)
	}
	if err != nil {
		p.t.Fatalf("waited for %s: %v\npage text: %.3000s", what, err, p.dump())
	}
	return result
}

// eval returns the value of a JavaScript expression.
func eval[T any](p *page, expression string) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	value, err := chromedp.Run(ctx, chromedp.Evaluate[T]("(async () => {"+finders+" return "+expression+"})()",
		chromedp.EvalAwaitPromise))
	if err != nil {
		p.t.Fatal(err)
	}
	return value
}

// finders defines the JavaScript helpers for await and eval. Like a user, they find only visible
// elements, and only in the topmost dialog or menu if one is open.
const finders = `
const scope = [...document.querySelectorAll("dialog[open], [popover]:popover-open")].at(-1) ?? document;
const isVisible = e => e.checkVisibility({visibilityProperty: true});
const pageText = () => (document.body?.innerText ?? "") + [...document.querySelectorAll("dialog[open]")]
	.map(d => "\n" + d.innerText).join("");
const labelOf = e => (e.getAttribute("aria-label") ?? e.innerText ?? "").trim();
// A click on a label counts for its field.
const hit = (e, on) => [e, e.control, ...e.labels ?? []].some(part => part?.contains(on));
const prepareClick = e => {
	if (!e || e.disabled) return null;
	e.scrollIntoView({block: "center"});
	const r = e.getBoundingClientRect(), x = r.x + Math.min(r.width / 2, 24), y = r.y + r.height / 2;
	const isStable = e.lastPosition === x + "," + y; // wait until the element stops moving
	e.lastPosition = x + "," + y;
	if (!isStable || !hit(e, document.elementFromPoint(x, y))) return null;
	window.pendingClick?.listeners.abort();
	const listeners = new AbortController();
	window.pendingClick = { listeners, reached: "no" };
	for (const type of ["pointerdown", "mousedown", "pointerup", "mouseup", "click"]) addEventListener(type, event => {
		if (!hit(e, event.target)) {
			event.preventDefault();
			event.stopImmediatePropagation();
		} else if (type === "click") pendingClick.reached = "yes";
	}, { capture: true, signal: listeners.signal });
	return [x, y];
};
const clickLanded = () => {
	if (!window.pendingClick) return "yes"; // the click loaded another document
	pendingClick.listeners.abort();
	return pendingClick.reached;
};
const setValue = (e, value) => {
	e.value = value;
	for (const type of ["input", "change"]) e.dispatchEvent(new Event(type, { bubbles: true }));
	return true;
};
const button = (root, text) => [...root.querySelectorAll("button, a, summary, label, [role=tab], [type=checkbox]")]
	.find(e => isVisible(e) && (labelOf(e) === text || e.innerText?.trim() === text || e.title === text));
const buttonNear = (nearby, text) => [...scope.querySelectorAll("li, tr, section, p")].reverse()
	.filter(e => isVisible(e) && e.innerText.includes(nearby)).map(e => button(e, text)).find(Boolean);
const labelsOf = e => [...e.labels ?? []].map(l => l.innerText.trim().split("\n")[0]);
// "Source queue" also names the field Queue in the group Source.
const isInGroup = (e, text) => labelsOf(e).some(label =>
	(e.closest("fieldset")?.querySelector("legend")?.innerText + " " + label).toLowerCase() === text.toLowerCase());
const field = text => [...scope.querySelectorAll("input, textarea, select")].find(e => isVisible(e) &&
	([e.getAttribute("aria-label"), e.placeholder, ...labelsOf(e)].includes(text) || isInGroup(e, text)));
`
