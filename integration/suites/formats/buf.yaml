# Which changes of proto/ break a release: https://buf.build/docs/breaking/rules/
version: v2
breaking:
  use:
    - WIRE
    # Older nodes still send these, and the logs of managers have them.
    - ENUM_VALUE_NO_DELETE
    - FIELD_NO_DELETE
    - PACKAGE_SERVICE_NO_DELETE
    - RPC_NO_DELETE
