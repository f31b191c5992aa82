"""Runs LocalStack's SQS and SNS without a container, on 127.0.0.1. The only argument is the port, by default 4566.

It sends no usage reports and downloads nothing. So it has no DynamoDB, which LocalStack would have to download.
"""

import functools
import os
import sys
import tempfile

from twisted.internet import endpoints

# LocalStack hands Twisted only the port, so it would listen on every interface whatever GATEWAY_LISTEN says.
endpoints.TCP4ServerEndpoint = functools.partial(endpoints.TCP4ServerEndpoint, interface="127.0.0.1")

address = "127.0.0.1:" + (sys.argv[1] if len(sys.argv) > 1 else "4566")
with tempfile.TemporaryDirectory(prefix="localstack-") as folder:
    os.environ.update(
        GATEWAY_LISTEN=address,
        LOCALSTACK_HOST=address,
        SERVICES=os.environ.get("SERVICES", "sqs,sns"),
        STRICT_SERVICE_LOADING="1",
        EAGER_SERVICE_LOADING="1",
        SQS_ENDPOINT_STRATEGY="path",
        DISABLE_EVENTS="1",
        SKIP_SSL_CERT_DOWNLOAD="1",
        DNS_ADDRESS="0",
        FILESYSTEM_ROOT=folder,
    )
    from localstack.runtime.main import main  # It reads the variables when it is imported.

    main()
