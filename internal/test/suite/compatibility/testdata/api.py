"""Prints the public names of package distlock, with their members and parameters, one on each line."""

import inspect

import distlock


def show(path, value):
    print(path)
    if inspect.isfunction(value) or inspect.ismethod(value):
        for name, parameter in inspect.signature(value).parameters.items():
            if parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
                print(f"{path}({name})")


for name in distlock.__all__:
    value = getattr(distlock, name)
    show(name, value)
    if inspect.isclass(value):
        for member in {*dir(value), *getattr(value, "__dataclass_fields__", ())}:
            constructed_by_users = name in ("Client", "AsyncClient", "TLS") or name.endswith(("Guard", "Column"))
            if not member.startswith("_") or (member == "__init__" and constructed_by_users):
                show(f"{name}.{member}", getattr(value, member, None))
