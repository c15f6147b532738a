// Login, logout, and the current user's tags and permissions.
import { ApiError, request, sessionHooks } from './api.js'
import { h, setChildren } from './dom.js'

/** @typedef {{vhost: string, configure: string, write: string, read: string}} Permission */
/**
 * @typedef {{
 *   name: string,
 *   tags: string[],
 *   csrf: string,
 *   node: string,
 *   version: string,
 *   vhosts: string[],
 *   permissions: Permission[],
 *   nodes: number,
 * }} Session
 */

/** @type {Session} */
export let session = { name: '', tags: [], csrf: '', node: '', version: '', vhosts: [], permissions: [], nodes: 1 }

const nodeStorageKey = 'leveret.node' // localStorage key: the node's name, set while this browser has a session
const returnUrlKey = 'leveret.left' // sessionStorage key: the URL fragment to return to after single sign-on

const userKey = 'leveret.user' // key in both storages: the user who is logged in, and whose data this tab has stored

/**
 * Loads the page again for another user. The promise never resolves, so that nothing that the previous user has begun
 * continues as the new one.
 * @returns {Promise<void>}
 */
function restart() {
	document.body.replaceChildren()
	location.reload()
	return new Promise(() => {})
}

// Tabs share the cookie, so a login in one changes the user of all.
addEventListener('storage', e => {
	if (e.key === userKey && e.newValue && session.name && e.newValue !== session.name) restart()
})

/** @param {Session} s */
async function setSession(s) {
	if (sessionStorage.getItem(userKey) !== s.name) sessionStorage.clear()
	sessionStorage.setItem(userKey, s.name)
	localStorage.setItem(userKey, s.name)
	localStorage.setItem(nodeStorageKey, s.node)
	if (session.name && session.name !== s.name) return restart()
	session = s
	sessionHooks.csrf = s.csrf
	document.dispatchEvent(new Event('session'))
}

/** Resumes the existing session, or prompts for a login. */
export async function startSession() {
	// Set when returning from an identity provider.
	const signOnResult = new URLSearchParams(location.search).get('sign-on')
	if (signOnResult)
		history.replaceState(null, '', location.pathname + (sessionStorage.getItem(returnUrlKey) ?? location.hash))
	sessionStorage.removeItem(returnUrlKey)
	// With IdP-initiated login, a proxy may add the token to every request, so that no session is needed.
	if (signOnResult === 'done' || localStorage.getItem(nodeStorageKey) || (await loginMethods()).idp_initiated) {
		try {
			return setSession(await request('GET', 'leveret/session', undefined, { noRetry: true }))
		} catch (err) {
			if (!(err instanceof ApiError) || err.status !== 401) throw err
		}
	}
	await login(signOnResult === 'failed')
}

/** Reloads the session after virtual hosts or permissions have changed. */
export async function refreshSession() {
	await setSession(await request('GET', 'leveret/session'))
}

/** Adopts the session of another tab, which shares the cookie. */
sessionHooks.renew = refreshSession

export async function logout() {
	const result = await request('DELETE', 'leveret/session?provider=true', undefined, { noRetry: true }).catch(err => {
		if (err.status !== 401) throw err
	})
	localStorage.removeItem(nodeStorageKey)
	localStorage.removeItem(userKey)
	sessionStorage.clear()
	if (result?.logout_url) return location.assign(result.logout_url)
	location.hash = '#/'
	location.reload()
}

/** Returns the login methods that the node offers. */
const loginMethods = () =>
	request('GET', 'leveret/sign-on', undefined, { noRetry: true }).catch(() => ({ passwords: true, ways: [] }))

/** @type {Promise<void> | null} */
let pendingLogin = null

/**
 * Shows the login dialog over the current page. Concurrent callers share one dialog.
 * @param {boolean} [failed] whether single sign-on has just failed
 */
export function login(failed = false) {
	return (pendingLogin ??= loginMethods()
		.then(offered => showLoginDialog(offered, failed))
		.finally(() => {
			pendingLogin = null
		}))
}

sessionHooks.login = login

/**
 * @param {{passwords: boolean, ways: {name: string, label: string}[]}} offered
 * @param {boolean} failed
 * @returns {Promise<void>}
 */
function showLoginDialog({ passwords, ways: providers }, failed) {
	return new Promise(resolve => {
		const node = localStorage.getItem(nodeStorageKey) || location.host
		const name = h('input', {
			id: 'login-name',
			name: 'username',
			autocomplete: 'username',
			required: true,
			value: session.name,
			autocapitalize: 'none',
			spellcheck: 'false',
		})
		const password = h('input', {
			id: 'login-password',
			name: 'password',
			type: 'password',
			autocomplete: 'current-password',
			'aria-describedby': 'login-error',
		})
		const errorText = h('p.error', { id: 'login-error', role: 'alert' })
		const button = h('button.primary', { type: 'submit' }, 'Log in')
		const form = h(
			'form.login',
			{ method: 'dialog' },
			h('span.hare', { 'aria-hidden': 'true' }),
			h('h1', 'Leveret'),
			h(
				'p.node',
				session.name ? `Your session has expired.${providers.length ? '' : ' Your input is preserved.'}` : node,
			),
			...(passwords
				? [
						h('label', { for: 'login-name' }, 'Username'),
						name,
						h('label', { for: 'login-password' }, 'Password'),
						password,
					]
				: []),
			errorText,
			...(passwords ? [button] : []),
			...providers.map(w =>
				h(
					'a.button',
					{
						href: 'sign-on?way=' + encodeURIComponent(w.name),
						onclick: () => sessionStorage.setItem(returnUrlKey, location.hash),
					},
					`Log in with ${w.label}`,
				),
			),
		)
		if (failed) setChildren(errorText, 'Single sign-on failed. See the node’s log for the reason.')
		else if (!passwords && !providers.length)
			setChildren(
				errorText,
				'No login method is available: management.disable_basic_auth is set, and single sign-on is not configured.',
			)
		const dialog = h('dialog.login-dialog', { 'aria-label': 'Log in' }, form)
		dialog.addEventListener('cancel', e => e.preventDefault())
		form.addEventListener('submit', async e => {
			e.preventDefault()
			button.disabled = true
			try {
				await setSession(
					await request(
						'POST',
						'leveret/session',
						{ username: name.value, password: password.value },
						{ noRetry: true },
					),
				)
				dialog.remove()
				resolve()
			} catch (err) {
				const isUnauthorized = err instanceof ApiError && err.status === 401
				setChildren(
					errorText,
					isUnauthorized
						? 'Wrong username or password, or the user has no access to the management UI.'
						: /** @type {Error} */ (err).message,
				)
				password.setAttribute('aria-invalid', String(isUnauthorized))
				password.select()
			}
			button.disabled = false
		})
		document.body.append(dialog)
		dialog.showModal()
		;(name.value ? password : name).focus()
	})
}

/** @param {...string} tags */
export const hasTag = (...tags) => session.tags.some(t => tags.includes(t))
export const isAdmin = () => hasTag('administrator')
export const isMonitor = () => hasTag('administrator', 'monitoring')
export const isPolicymaker = () => hasTag('administrator', 'policymaker')

/**
 * Reports whether the user has a permission on a resource. If the browser cannot compile the pattern, it returns true
 * and leaves the decision to the node.
 * @param {'configure' | 'write' | 'read'} permission
 * @param {string} vhost
 * @param {string} name
 */
export function hasPermission(permission, vhost, name) {
	const p = session.permissions.find(p => p.vhost === vhost)
	if (!p) return false
	try {
		return p[permission] !== '' && new RegExp(p[permission], 'u').test(name)
	} catch {
		return true
	}
}
