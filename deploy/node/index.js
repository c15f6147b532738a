// A RabbitMQ-compatible broker for tests. index.d.ts documents the interface. This is a CommonJS module without timers,
// so that it works with Jest's default loader and with fake timers.
'use strict'
const { spawn } = require('node:child_process')
const { randomBytes } = require('node:crypto')
const { readFileSync } = require('node:fs')
const { connect } = require('node:net')
const { join } = require('node:path')

/** @import * as types from './index.d.ts' */
/** @import { Socket } from 'node:net' */

const binary = join(__dirname, 'bin', process.platform === 'win32' ? 'leveret.exe' : 'leveret')
const guest = `Basic ${Buffer.from('guest:guest').toString('base64')}`
const logLines = 1000

/** @type {Set<Broker>} The running brokers, whose logs jest.js prints. */
const running = Reflect.get(globalThis, Symbol.for('leveret.brokers')) ?? new Set()

/** @type {typeof types.start} */
async function start(options = {}) {
  checkOptions(options, ['enable', 'config', 'definitions', 'test', 'binary'])
  const { enable = [], config = {}, definitions, test } = options
  const flags = [...[enable].flat().map(name => `--enable=${name}`),
    ...Object.entries(config).map(([key, value]) => `--set=${key}=${value}`)]
  const broker = new Broker(options.binary ?? binary, flags, definitions && read(definitions))
  try {
    await broker.ready()
  } catch (error) {
    await broker.stop()
    throw error
  }
  return endWith(test, broker)
}

/**
 * @param {{test?: object}} options
 * @param {string[]} known
 */
function checkOptions(options, known) {
  const { test } = options
  if (typeof options === 'function' || test && !('onTestFinished' in test || 'after' in test && 'signal' in test)) {
    throw new TypeError('pass the context of a single test as { test: t }; in a hook, omit it and call stop() yourself')
  }
  const unknown = Object.keys(options).find(key => !known.includes(key))
  if (unknown) {
    throw new TypeError(`unknown option ${unknown}; expected ${known.join(', ')}`)
  }
}

/** @param {types.Definitions} definitions */
function read(definitions) {
  const isPath = typeof definitions === 'string' || 'href' in definitions
  return isPath ? readFileSync(/** @type {string | URL} */ (definitions)) : Buffer.from(JSON.stringify(definitions))
}

/** @param {string[]} segments */
const path = (...segments) => segments.map(encodeURIComponent).join('/')

/**
 * Stops a broker or a virtual host at the end of a test, and shows the log if the test has failed.
 * @template {VirtualHost} T
 * @param {types.TestContext | undefined} test
 * @param {T} vhost
 */
function endWith(test, vhost) {
  const log = () => `Leveret's log:\n${vhost.broker.log()}`
  if (test && 'onTestFinished' in test) {
    test.onTestFinished(() => vhost.stop())
    test.onTestFailed(() => console.error(log()))
  } else if (test) {
    // node:test runs hooks in the order of registration, and those that close connections must come before the stop.
    // The signal follows them, except at a timeout. A broker that stops at the same time takes its virtual hosts along.
    const stop = () => vhost.stop().catch(error => {
      if (running.has(vhost.broker)) throw error
    })
    test.signal.aborted ? stop() : test.signal.addEventListener('abort', stop)
    test.after(() => {
      if (Reflect.get(test, 'passed') === false) {
        log().trimEnd().split('\n').forEach(line => test.diagnostic(line))
      }
    })
  }
  return vhost
}

/** @implements {types.VirtualHost} */
class VirtualHost {
  #deleted = false

  /**
   * @param {string} name
   * @param {Broker} [broker]
   */
  constructor(name, broker) {
    this.name = name
    /** @type {Broker} */
    this.broker = broker ?? /** @type {any} */ (this)
  }

  /** @returns {string} */
  get url() {
    return this.broker.urls.amqp.replace(/[^/]*$/, path(this.name))
  }

  /** @param {types.Definitions} definitions */
  async loadDefinitions(definitions) {
    await this.load(read(definitions))
  }

  /** @param {Buffer} definitions */
  async load(definitions) {
    const target = this.name === '/' ? 'definitions' : path('definitions', this.name)
    for (const w of (await this.broker.api('POST', `${target}?for_test=true`, definitions)).warnings) {
      process.emitWarning(`Leveret: ${w.section} ${w.name}: ${w.text}`)
    }
  }

  /**
   * @param {string} queue
   * @returns {Promise<number>}
   */
  async queueLength(queue) {
    await this.broker.advanceClock(0) // the broker first handles what clients have sent
    return (await this.broker.api('GET', path('queues', this.name, queue))).messages_stored
  }

  /**
   * @param {string} name
   * @param {types.FaultRule} rule
   */
  async setFault(name, rule) {
    await this.broker.api('PUT', path('parameters', 'fault', this.name, name), { value: rule })
  }

  /** @param {string} name */
  async clearFault(name) {
    await this.broker.api('DELETE', path('parameters', 'fault', this.name, name))
  }

  async stop() {
    if (running.has(this.broker) && !this.#deleted) {
      this.#deleted = true
      await this.broker.api('DELETE', path('vhosts', this.name))
    }
  }
}

/** @implements {types.Broker} */
class Broker extends VirtualHost {
  urls = /** @type {types.URLs} */ ({})
  /** @type {string[]} The last one is incomplete or empty. */
  #lines = ['']
  #definitions
  #child
  /** @type {Promise<unknown>} */
  #closed

  /**
   * @param {string} program
   * @param {string[]} flags
   * @param {Buffer | '' | undefined} definitions
   */
  constructor(program, flags, definitions) {
    super('/')
    this.#definitions = definitions
    // The broker stops when its standard input closes. It is detached, to serve the teardown after Ctrl-C.
    this.#child = spawn(program, ['test-server', ...flags], { detached: true, windowsHide: true })
    this.#closed = new Promise(resolve => this.#child.on('close', resolve).on('error', resolve))
    this.#child.stderr.setEncoding('utf8').on('data', text => {
      this.#lines = this.#lines.concat((this.#lines.pop() + text).split('\n')).slice(-logLines - 1)
    })
  }

  async ready() {
    let line = ''
    for await (const text of this.#child.stdout.setEncoding('utf8')) {
      if ((line += text).includes('\n')) {
        break
      }
    }
    if (!line) {
      const reason = await this.#closed
      throw new Error(`the broker did not start:\n${this.log() || reason}`)
    }
    this.urls = JSON.parse(line)
    running.add(this)
    // A forgotten broker must not keep the tests running. Bun's pipes lack this method.
    this.#handles().forEach(handle => handle.unref?.())
    if (this.#definitions) {
      await this.load(this.#definitions)
    }
  }

  #handles() {
    return [this.#child, /** @type {Socket} */ (this.#child.stdin), /** @type {Socket} */ (this.#child.stderr)]
  }

  /** @type {types.Broker['vhost']} */
  async vhost(options = {}) {
    if (typeof options === 'string') {
      await this.api('GET', path('vhosts', options))
      return Object.assign(new VirtualHost(options, this), { async stop() {} }) // the caller does not own it
    }
    checkOptions(options, ['test'])
    const vhost = new VirtualHost(`test-${randomBytes(6).toString('hex')}`, this)
    await this.api('PUT', path('vhosts', vhost.name), {}) // gives guest all permissions in it
    if (this.#definitions) {
      await vhost.load(this.#definitions)
    }
    return endWith(options.test, vhost)
  }

  /** @type {types.Broker['advanceClock']} */
  async advanceClock(milliseconds, consumerWait) {
    const request = { ms: typeof milliseconds === 'number' ? Math.round(milliseconds) : milliseconds,
      consumer_wait_ms: consumerWait }
    return new Date((await this.api('POST', 'leveret/clock/advance', request)).now)
  }

  /** @type {types.Broker['api']} */
  async api(method, path, body) {
    // Tools such as nock and MSW intercept node:http and fetch. An HTTP/1.0 response simply ends with its connection.
    const data = Buffer.isBuffer(body) ? body : Buffer.from(JSON.stringify(body) ?? '')
    const url = new URL(`/api/${path}`, this.urls.http)
    const socket = connect(Number(url.port), url.hostname).setEncoding('utf8')
    socket.write(Buffer.concat([Buffer.from(`${method} ${url.pathname}${url.search} HTTP/1.0\r\nHost: ${url.host}\r\n` +
      `Authorization: ${guest}\r\nContent-Type: application/json\r\nContent-Length: ${data.length}\r\n\r\n`), data]))
    const response = (await socket.toArray()).join('')
    const status = Number(response.split(' ', 2)[1])
    const text = response.slice(response.indexOf('\r\n\r\n')).trim()
    if (!(status < 300)) {
      throw new Error(`${method} /api/${path}: ${status || 'no response'} ${text}`)
    }
    return text ? JSON.parse(text) : undefined
  }

  log() {
    return this.#lines.join('\n')
  }

  async stop() {
    running.delete(this)
    this.#handles().forEach(handle => handle.ref?.())
    this.#child.stdin.destroy()
    await this.#closed
  }
}

exports.start = start
