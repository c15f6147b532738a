// A Jest environment that shows the logs of the running brokers when a test fails. Jest tells only its environment
// about failures. Select it with testEnvironment: 'leveret/jest'.
'use strict'
const { TestEnvironment } = require('jest-environment-node')

module.exports = class extends TestEnvironment {
  /** @type {Set<import('./index.d.ts').Broker>} index.js keeps it up to date. */
  #brokers = new Set()

  async setup() {
    await super.setup()
    Reflect.set(this.global, Symbol.for('leveret.brokers'), this.#brokers)
  }

  /** @param {{name: string}} event */
  handleTestEvent({ name }) {
    if (name === 'test_fn_failure' || name === 'hook_failure') {
      this.#brokers.forEach(broker => this.global.console.error(`Leveret's log:\n${broker.log()}`))
    }
  }

  async teardown() {
    await Promise.all([...this.#brokers].map(broker => broker.stop()))
    await super.teardown()
  }
}
