"""The Python side of the protocol that script_test.go describes."""

import json
import sys

endpoint = json.loads(sys.argv[1])
security_protocol = "SASL_SSL" if "ca" in endpoint else "SASL_PLAINTEXT"


def librdkafka(**settings):
    """Returns the settings of a client that is based on librdkafka. Underscores in keys become dots."""
    settings.update(bootstrap_servers=endpoint["address"], security_protocol=security_protocol, sasl_mechanism="PLAIN",
                    sasl_username=endpoint["user"], sasl_password=endpoint["password"])
    if "ca" in endpoint:
        settings.update(ssl_ca_location=endpoint["ca"])
    return {key.replace("_", "."): value for key, value in settings.items()}


def record(partition, offset, key, value, headers):
    return dict(partition=partition, offset=offset, key=key.decode(), value=value.decode(),
                header=dict(headers)["codec"].decode())


def serve(functions):
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        try:
            response = {"result": functions[name](*arguments)}
        except Exception as error:
            response = {"error": f"{type(error).__name__}: {error}"}
        print(json.dumps(response), flush=True)
