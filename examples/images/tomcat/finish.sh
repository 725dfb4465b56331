# Replaces the packages' maintainer scripts. Runs in the image's root directory.
base=var/lib/tomcat10
rm -rf $base/conf $base/logs $base/work
mkdir -p $base/conf $base/logs $base/work $base/webapps/ROOT
cp usr/share/tomcat10/etc/*.xml usr/share/tomcat10/etc/catalina.properties $base/conf/
cat >$base/webapps/ROOT/index.jsp <<'JSP'
<%@ page contentType="text/plain" %><% System.out.println("asked by " + request.getRemoteAddr());
%>Tomcat in container <%= System.getenv("HOSTNAME") %>
JSP
# Gives the JVM a path that does not depend on the architecture.
ln -sfn "$(basename usr/lib/jvm/java-17-openjdk-*)" usr/lib/jvm/java
