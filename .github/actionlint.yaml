self-hosted-runner:
  # GitHub hosts it (actions/runner-images#14226), but actionlint does not know it yet.
  labels: [ubuntu-26.04]
