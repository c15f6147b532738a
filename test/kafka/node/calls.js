// The Node.js side of the protocol that script_test.go describes.
'use strict'

const readline = require('node:readline')

const describe = error => [error, ...[error.cause, error.errors].flat().filter(Boolean).map(describe)].join(': ')

exports.endpoint = JSON.parse(process.argv[2])

exports.serve = async functions => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [name, ...args] = JSON.parse(line)
    const response = await functions[name](...args).then(result => ({ result }), error => ({ error: describe(error) }))
    console.log(JSON.stringify(response, (_, value) => typeof value === 'bigint' ? Number(value) : value))
  }
}
