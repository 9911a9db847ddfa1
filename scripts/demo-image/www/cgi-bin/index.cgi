#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
echo "Version $VERSION in container $(hostname). The secret is \"$(cat /run/secrets/motto)\"."
