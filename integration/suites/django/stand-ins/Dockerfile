# Tests reach no registry. These images of Debian's packages behave as the official ones, as far as the example uses them.

FROM scratch AS base
COPY base /
RUN ["/bin/busybox", "sh", "-ec", "/bin/busybox mkdir -p /usr/bin /usr/sbin /sbin; /bin/busybox --install -s"]
RUN mkdir -m 1777 /tmp && printf '%s:x:%s:%s::/:/bin/sh\n' root 0 0 nobody 65534 65534 postgres 999 999 >/etc/passwd

FROM base AS python
COPY python /
COPY wheels /wheels
# Builds have no network.
ENV PIP_NO_INDEX=1 PIP_FIND_LINKS=/wheels PIP_BREAK_SYSTEM_PACKAGES=1
RUN python3 -m compileall -q /usr/lib/python3.11 && python3 "$(echo /wheels/pip-*.whl)/pip" install --no-compile pip

FROM base AS postgres
COPY postgres /
COPY start-postgres /usr/bin/
ENV PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin PGDATA=/var/lib/postgresql/data
RUN mkdir -p $PGDATA /var/run/postgresql && chown 999:999 $PGDATA /var/run/postgresql
USER postgres
VOLUME $PGDATA
EXPOSE 5432
STOPSIGNAL SIGINT
CMD ["start-postgres"]

FROM base AS traefik
COPY traefik /usr/bin/
CMD ["traefik"]
