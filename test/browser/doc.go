// Package browser tests the management UI end to end in headless Chromium, together with real AMQP
// clients. The tests check both what the UI shows and what changed in the broker. Any unexpected
// error in the browser's console fails the test.
package browser
