// Package config loads the configuration of a node from rabbitmq.conf, the files in conf.d,
// advanced.config, RabbitMQ's environment variables and flags. The entry point is Load.
//
// Every source is first converted to Settings. A Setting is a rabbitmq.conf key, its value and its
// origin, so a single table of keys (keys.go) validates all sources and stores their values in
// Options. Checks that involve several keys run last (loader.finish). If a key is set more than
// once, the last of these sources wins:
//
//   - the defaults
//   - RABBITMQ_NODE_PORT and RABBITMQ_NODE_IP_ADDRESS, which files override in RabbitMQ too
//   - rabbitmq.conf, from top to bottom
//   - the files in conf.d, in alphabetical order
//   - advanced.config
//   - all other RABBITMQ_* variables
//   - the LEVERET_* variables
//   - flags
//
// The lists of plugins add up instead; see PluginSources.
//
// To add a key:
//
//  1. Add a field to the settings of the package that uses it, such as broker.Rules, mgmt.Settings or mqtt.Settings.
//     server.Options holds those structs. The field's zero value means the default, which that package applies.
//  2. Add a row that points a setter of values.go at the field, in keys.go or the subject's file, such as mqtt.go.
//     See zeroMeans if 0 must not select the default.
//  3. List the key in a table in docs/reference, as TestKeysAreDocumented requires.
//  4. If `leveret ctl environment` should show the key, add it to its application in Options.Applications, such as in
//     mqttValues. No test requires this.
//
// An unknown key is an error that names the file, the line and the most similar valid key. A
// RabbitMQ key that does not apply to Leveret is ignored with a warning. If the setting is a
// protection, what it protects stays closed; see scopeOf.
package config
