ARG BASE=mambaorg/micromamba:2
FROM ${BASE}
USER root
RUN micromamba install --yes --name base --channel conda-forge garage=2 openssl && micromamba clean --all --yes
ENV PATH=/opt/conda/bin:$PATH
COPY member.sh /opt/
# A checkout on Windows has other line ends.
RUN sed -i 's/\r$//' /opt/member.sh
ENTRYPOINT ["bash", "/opt/member.sh"]
CMD []
