// Helpers that work in Node.js and in a browser.

export function equal (got, want) {
  const [a, b] = [JSON.stringify(got), JSON.stringify(want)]
  if (a !== b) throw new Error(`got ${a?.slice(0, 200)}, want ${b?.slice(0, 200)}`)
}

// Inbox keeps values until they are taken.
export class Inbox {
  #values = []
  #takers = []
  put = value => this.#takers.length ? this.#takers.shift()(value) : this.#values.push(value)
  take = () => new Promise(resolve => this.#values.length ? resolve(this.#values.shift()) : this.#takers.push(resolve))
}

// failure returns the reason why a promise is rejected.
export function failure (promise) {
  return promise.then(() => { throw new Error('no failure') }, reason => reason)
}

// allBytes returns size bytes that are not valid UTF-8.
export function allBytes (size) {
  return Uint8Array.from({ length: size }, (_, i) => i)
}
